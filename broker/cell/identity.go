package cell

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/migrations"
)

// identityFile, in the spool folder, names the database that the spooled messages belong to.
const identityFile = "database-id"

// identityQuery reads when a schema was first created. Unlike PostgreSQL's system identifier, that time survives dumps,
// pg_upgrade and logical replication. Unlike an id that a migration would add, it is in the backups of every release.
const identityQuery = `SELECT to_char(tstamp, 'YYYYMMDD-HH24MISS-US') FROM public.queengate_%s_version ORDER BY version_id, id LIMIT 1`

// noIdentity is the id of a database without the schema.
const noIdentity = "none"

var errOtherDatabase = errors.New("the address leads to another installation's database")

// Identity keeps a process on one database: docs/operations/replaced-databases.md.
type Identity struct {
	set      migrations.Set
	spoolDir string // optional
	log      *slog.Logger

	mu sync.Mutex   // serializes accept
	id atomic.Value // of the accepted database
}

// SameQueueDatabase returns an Identity that accepts only the first database that it sees or is told to expect, and copies of it.
// If the spool has messages, that must be the database that they were pushed for. spoolDir may be empty.
func SameQueueDatabase(log *slog.Logger, spoolDir string) *Identity {
	return &Identity{set: migrations.Broker, spoolDir: spoolDir, log: log}
}

// ID returns the id of the accepted database, or "" if there is none yet.
func (c *Identity) ID() string {
	id, _ := c.id.Load().(string)
	return id
}

// Expect reports whether the process uses the database with this id. If it has reached none yet, it will accept only that one,
// so that the pushes which it spools meanwhile cannot end up in another.
func (c *Identity) Expect(id string) bool {
	if own := c.ID(); own != "" {
		return own == id
	}
	return c.accept(id) == nil
}

// SameControlDatabase is SameQueueDatabase for the control database. It includes RefuseQueen, records the epoch, and ends with
// the checks in then that are not nil.
func SameControlDatabase(then ...func(context.Context, *pgconn.PgConn) error) func(context.Context, *pgconn.PgConn) error {
	return admitAll(RefuseQueen(migrations.Gateway), (&Identity{set: migrations.Gateway}).Admit, beginControlEpoch, admitAll(then...))
}

// admitAll runs the checks that are not nil, until one fails.
func admitAll(checks ...func(context.Context, *pgconn.PgConn) error) func(context.Context, *pgconn.PgConn) error {
	return func(ctx context.Context, conn *pgconn.PgConn) error {
		for _, check := range checks {
			if check == nil {
				continue
			}
			if err := check(ctx, conn); err != nil {
				return err
			}
		}
		return nil
	}
}

// Admit is for pg.Config.Admit.
func (c *Identity) Admit(ctx context.Context, conn *pgconn.PgConn) error {
	results, err := conn.Exec(ctx, fmt.Sprintf(identityQuery, c.set)).ReadAll()
	switch {
	case pg.State(err) == "42501": // a gateway's role need not be able to read the table; migrations.Check refuses such a broker
		return nil
	case pg.State(err) == "42P01", err == nil && len(results[0].Rows) == 0:
		return c.accept(noIdentity)
	case err != nil:
		return fmt.Errorf("read the database id: %w", err)
	}
	return c.accept(string(results[0].Rows[0][0]))
}

func (c *Identity) accept(id string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if own := c.ID(); own != "" && own != id {
		return fmt.Errorf("%w: its id is %s, want %s; if you replaced the database on purpose, restart this process", errOtherDatabase, id, own)
	}
	if c.spoolDir != "" {
		if err := c.bindSpool(id); err != nil {
			return err
		}
	}
	if id != noIdentity {
		c.id.Store(id)
	}
	return nil
}

// bindSpool saves id in the spool folder. It fails if the spool has messages for another database.
func (c *Identity) bindSpool(id string) error {
	path := filepath.Join(c.spoolDir, identityFile)
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.log.Error("cannot read the saved database id; accepting the database without it", "err", err)
	}
	saved := strings.TrimSpace(string(text))
	if saved == id {
		return nil
	}
	if saved != "" && c.ID() == "" {
		if waiting, err := spool.HasFiles(c.spoolDir); err != nil {
			return fmt.Errorf("list the spool: %w", err)
		} else if waiting {
			return fmt.Errorf("%w: its id is %s, but the spool has messages for %s; to store them here, remove %s", errOtherDatabase, id, saved, path)
		}
		c.log.Warn("the database differs from the last run; using it because the spool is empty", "id", id, "previous_id", saved)
	}
	if id == noIdentity {
		return nil
	}
	// A full or broken spool volume must not keep the broker from its database.
	if err := errors.Join(os.MkdirAll(c.spoolDir, 0o700), datadir.WriteFile(path, []byte(id+"\n"), 0o600)); err != nil {
		c.log.Error("cannot save the database id; after a restart this broker could drain its spool into another database", "err", err)
	}
	return nil
}
