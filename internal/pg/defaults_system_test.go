//go:build system

package pg_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func TestOrdinaryRoles(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, nil)
	server.Exec(`CREATE ROLE queen LOGIN; ALTER DATABASE postgres OWNER TO queen;
		CREATE ROLE app LOGIN IN ROLE queen; ALTER ROLE app SET role = queen`)
	owner := open(t, pg.Config{DSN: server.DSN() + " user=queen"})
	migrate(t, owner, migrations.Broker)

	t.Run("a login that assumes a role, behind PgBouncer", func(t *testing.T) {
		for mode, want := range map[string]error{"session": nil, "transaction": pg.ErrPooled} {
			pooler := pgtest.NewPooler(t, server, "pool_mode = "+mode)
			if err := open(t, pg.Config{DSN: pooler.DSN() + " user=app"}).Ping(t.Context()); !errors.Is(err, want) {
				t.Errorf("%s mode: got %v, want %v", mode, err, want)
			}
		}
	})
	t.Run("another login degrades the safe time only while it is in a transaction", func(t *testing.T) {
		const degraded = "SELECT (degraded AND at < now() - interval '30 s')::text FROM queen.safe_time()"
		other := open(t, pg.Config{DSN: server.DSN() + " user=app idle_in_transaction_session_timeout=0"})
		tx, err := other.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		wantText(t, owner, degraded, "true")
		if err := tx.Rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
		for end, got := time.Now().Add(30*time.Second), ""; got != "false"; { // sessions of the poolers may still be ending
			if err := owner.QueryRow(t.Context(), degraded).Scan(&got); err != nil || time.Now().After(end) {
				t.Fatalf("an idle login degrades the safe time: %v", err)
			}
		}
	})
	t.Run("without WAL functions a restart is still noticed", func(t *testing.T) {
		server.Exec("REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn() FROM PUBLIC")
		var log strings.Builder
		pool := open(t, pg.Config{DSN: server.DSN() + " user=queen", Log: slog.New(slog.NewTextHandler(&log, nil))})
		before := incarnationOf(t, pool)
		server.Stop()
		server.Start()
		pool.Reset()
		if incarnationOf(t, pool) == before || strings.Count(log.String(), "cannot read the database's timeline") != 1 {
			t.Errorf("want a new incarnation and one warning:\n%s", &log)
		}
	})
}
