//go:build system

package migrations_test

import (
	"testing"

	"github.com/queengate/queengate/migrations"
)

// The whole way: a table is taken for longer than a migration waits for it.
func TestAMigrationIsNotLostToALongTransaction(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	conn := connect(t, migrations.Broker)
	exec(t, conn, "DELETE FROM public.queengate_routines")
	exec(t, conn, "BEGIN; LOCK TABLE public.queengate_broker_version IN ACCESS EXCLUSIVE MODE")
	done := make(chan error, 1)
	go func() { done <- migrations.Apply(ctx, conn.Config(), migrations.Broker) }()
	await := func(waits bool) {
		for is := !waits; is != waits; {
			if err := conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted "+
				"AND relation = 'public.queengate_broker_version'::regclass)").Scan(&is); err != nil {
				t.Fatal(err)
			}
			select {
			case err := <-done:
				t.Fatalf("it did not wait: %v", err)
			default:
			}
		}
	}
	await(true)
	await(false) // it gave way
	exec(t, conn, "ROLLBACK")
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if err := migrations.Check(ctx, conn.PgConn(), migrations.Broker); err != nil {
		t.Error(err)
	}
}
