package pg_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

func openWatched(t *testing.T, c pg.Config) (*pgxpool.Pool, *pg.Watch) {
	t.Helper()
	c.Watch = new(pg.Watch)
	pool, err := pg.Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	t.Cleanup(c.Watch.Close)
	return pool, c.Watch
}

func TestAStalledStandbyIsAnOutage(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, nil)
	testStalledStandby(t, server, server.DSN())
}

func testStalledStandby(t *testing.T, server *pgtest.Server, dsn string) {
	// This login has no monitoring privileges, and its role cannot even see the login's sessions.
	server.Exec(`CREATE ROLE owner; CREATE ROLE app LOGIN IN ROLE owner; ALTER ROLE app SET role = owner;
		CREATE TABLE t (); GRANT ALL ON t TO owner`)
	server.StallCommits()
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
	defer cancel()
	pool, watch := openWatched(t, pg.Config{DSN: dsn + " user=app"})
	watch.CheckStandbyEvery(20 * time.Millisecond)
	if _, err := pool.Exec(ctx, "SELECT pg_sleep(0.6)"); err != nil {
		t.Fatalf("a slow statement: %v", err)
	}
	for _, outcome := range []wire.Outcome{wire.OutcomeUnknown, wire.OutcomeNone} {
		_, err := pool.Exec(ctx, "INSERT INTO t DEFAULT VALUES")
		if !pg.Unavailable(err) || pg.Outcome(err) != outcome || ctx.Err() != nil {
			t.Fatalf("got %v, want an outage with the outcome %s", err, outcome)
		}
	}
	if err := watch.Ping(ctx); err == nil || watch.Fault() != dbfault.StandbyStalled {
		t.Errorf("ping: %v, fault %q", err, watch.Fault())
	}
	if server.Ask("SELECT count(*)::text FROM t") != "0" {
		t.Error("the unconfirmed commit is visible")
	}

	server.ResumeCommits()
	testkit.Eventually(t, testkit.Patience, "recovery", func() bool { return watch.Ping(ctx) == nil })
	if _, err := pool.Exec(ctx, "INSERT INTO t DEFAULT VALUES"); err != nil || watch.Fault() != dbfault.None {
		t.Errorf("after the stall: %v, fault %q", err, watch.Fault())
	}
}

func TestATransactionWithoutWritesWaitsForTheStandby(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, nil)
	server.Exec("CREATE ROLE app LOGIN")
	server.StallCommits()
	pool, _ := openWatched(t, pg.Config{DSN: server.DSN() + " user=app"})
	done := make(chan error, 1)
	go func() { done <- pg.Tx(t.Context(), pool, func(pgx.Tx) error { return nil }) }()
	testkit.Eventually(t, testkit.Patience, "the commit", func() bool {
		server.Exec("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
		return len(done) > 0
	})
	if err := <-done; !errors.Is(err, pg.ErrUnconfirmed) {
		t.Errorf("got %v, want an unconfirmed commit", err)
	}
}
