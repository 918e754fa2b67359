package pg_test

import (
	"errors"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

func TestCallsShareOpenConnectionsAtTheConnectionLimit(t *testing.T) {
	t.Parallel()
	ctx, server, watch := t.Context(), pgtest.NewServer(t, nil), new(pg.Watch)
	server.Exec("CREATE ROLE app LOGIN CONNECTION LIMIT 0")
	bare, err := pg.Open(ctx, pg.Config{DSN: server.DSN() + " user=app", MaxConn: 8, Watch: watch})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bare.Close)
	t.Cleanup(watch.Close)
	pool := pg.Wrap(bare)

	// Without any connection it is an outage.
	_, err = pool.Exec(ctx, "SELECT")
	if e := wire.AsError(pg.Error("test", err)); e == nil || e.Text() != string(dbfault.NoConnections) {
		t.Errorf("without a connection: %v", e)
	}
	if err := watch.Ping(ctx); err == nil || watch.Fault() != dbfault.NoConnections {
		t.Errorf("ping without a connection: %v, fault %q", err, watch.Fault())
	}

	server.Exec("ALTER ROLE app CONNECTION LIMIT 1")
	var held *pgxpool.Conn
	testkit.Eventually(t, testkit.Patience, "a connection", func() bool { held, err = pool.Acquire(ctx); return err == nil })
	if err := watch.Ping(ctx); err != nil {
		t.Errorf("ping beside an open connection: %v", err)
	}
	const sql = "SELECT pg_sleep(0.002)"
	nothing := func(pgx.Tx) error { return nil }
	dials := bare.Stat().NewConnsCount()
	var calling sync.WaitGroup
	for name, call := range map[string]func() error{
		"Exec":      func() error { _, err := pool.Exec(ctx, sql); return err },
		"Query":     func() error { rows, err := pool.Query(ctx, sql); rows.Close(); return errors.Join(err, rows.Err()) },
		"QueryRow":  func() error { return pool.QueryRow(ctx, sql).Scan(nil) },
		"Begin":     func() error { return pgx.BeginFunc(ctx, pool, nothing) },
		"Tx":        func() error { return pg.Tx(ctx, bare, nothing) },
		"ExecBatch": func() error { var b pgx.Batch; b.Queue(sql); return pool.ExecBatch(ctx, &b) },
	} {
		calling.Go(func() {
			for range 10 {
				if err := call(); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
		})
	}
	testkit.Eventually(t, testkit.Patience, "refusals", func() bool { return bare.Stat().NewConnsCount() >= dials+6 })
	held.Release()
	calling.Wait()

	// The pool grows again by itself.
	server.Exec("ALTER ROLE app CONNECTION LIMIT -1")
	for range 3 {
		conn, err := pool.Acquire(ctx)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Release()
	}
}
