package cell

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/migrations"
)

const pingTimeout = 10 * time.Second

// Database is a broker's connection pool with its health watcher.
type Database struct {
	Pool  *pgxpool.Pool
	Watch *pg.Watch

	at      pg.Config
	migrate bool // still to be done
}

// OpenDatabase returns a pool without waiting for the server. The pool refuses an outdated schema, and checks it again
// after every restart or failover, which can lose a migration. With migrate, Prepare updates the schema.
func OpenDatabase(ctx context.Context, at pg.Config, migrate bool) (d *Database, err error) {
	at.Log = cmp.Or(at.Log, slog.New(slog.DiscardHandler))
	d = &Database{Watch: new(pg.Watch), at: at, migrate: migrate}
	at.Watch = d.Watch
	at.Admit = func(ctx context.Context, conn *pgconn.PgConn) error {
		if err := admitAll(RefuseQueen(migrations.Broker), d.at.Admit)(ctx, conn); err != nil {
			return err
		}
		if err := migrations.Check(ctx, conn, migrations.Broker); err != nil {
			return err
		}
		return beginCellEpoch(ctx, at.Log, conn, d.loadWitness())
	}
	if d.Pool, err = pg.Open(ctx, at); err != nil {
		return nil, err
	}
	return d, nil
}

// Prepare migrates, if that is still to be done, and checks that the database responds. It may be retried.
func (d *Database) Prepare(ctx context.Context) error {
	if d.migrate {
		if err := Migrate(ctx, d.at, migrations.Broker); err != nil {
			return err
		}
		d.migrate = false
	}
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	return d.Pool.Ping(ctx)
}

// Close closes all connections, and saves the witness.
func (d *Database) Close() {
	d.Watch.Close()
	d.Pool.Close()
	d.saveWitness()
}

// Migrate updates a schema on a separate connection, so that the pool's timeouts do not apply.
func Migrate(ctx context.Context, at pg.Config, set migrations.Set) error {
	at.AppName, at.Admit = "queengate-migrate", admitAll(RefuseQueen(set), at.Admit)
	if err := pg.CheckTLS(ctx, at); err != nil {
		return err
	}
	pc, err := pg.Parse(at)
	if err != nil {
		return err
	}
	err = migrations.Apply(ctx, pc.ConnConfig, set)
	if pg.State(err) == "42501" {
		return fmt.Errorf("%w; the role must own the database, or have CREATE on it and on schema public and own Queengate's tables", err)
	}
	return err
}
