//go:build system

package migrations_test

import (
	"context"
	"os"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/migrations"
)

func TestAnInterruptedMigrationChangesNoRoutine(t *testing.T) {
	t.Parallel()
	const versions = `SELECT md5((SELECT string_agg(name || hash, ' ' ORDER BY name) FROM public.queengate_routines) ||
		(SELECT string_agg(xmin::text, ' ' ORDER BY oid) FROM pg_proc WHERE pronamespace::regnamespace::text LIKE 'queen%'))`
	for _, set := range []migrations.Set{migrations.Broker, migrations.Gateway} {
		t.Run(string(set), func(t *testing.T) {
			t.Parallel()
			conn := connect(t, set)
			exec(t, conn, outdateRoutines)
			before := queryText(t, conn, versions)
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			done := blockMigration(ctx, t, conn, set)
			interrupt()
			if err := <-done; err == nil {
				t.Error("the interrupted migration reported success")
			}
			exec(t, conn, "ROLLBACK; SELECT pg_advisory_xact_lock(778120010)") // waits for the end of its session
			if queryText(t, conn, versions) != before {
				t.Error("routines or their hashes changed")
			}
			if err := migrations.Apply(t.Context(), conn.Config(), set); err != nil {
				t.Fatal(err)
			}
			if err := migrations.Check(t.Context(), conn.PgConn(), set); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestAMigrationBacksOutOfADeadlockAndFinishes(t *testing.T) {
	t.Parallel()
	conn := connect(t, migrations.Broker)
	exec(t, conn, outdateRoutines)
	done := blockMigration(t.Context(), t, conn, migrations.Broker)
	exec(t, conn, "SET deadlock_timeout = '1min'; SELECT FROM queen.retention_rules; COMMIT") // the migration has locked the view
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if err := migrations.Check(t.Context(), conn.PgConn(), migrations.Broker); err != nil {
		t.Error(err)
	}
}

// Migration 66 locks queues and then log_consumers. An ack locks them in the other order.
func TestANumberedMigrationBacksOutBeforeARequestIsAborted(t *testing.T) {
	t.Parallel()
	conn := connect(t)
	schema, err := os.ReadFile("testdata/broker-3acd358.sql")
	if err != nil {
		t.Fatal(err)
	}
	exec(t, conn, string(schema))
	exec(t, conn, "BEGIN; SET LOCAL deadlock_timeout = '2s'; SELECT FROM queen.log_consumers")
	config, done := conn.Config(), make(chan error, 1)
	config.RuntimeParams["deadlock_timeout"] = "1min" // makes the request the victim of a deadlock
	go func() { done <- migrations.Apply(t.Context(), config, migrations.Broker) }()
	testkit.Eventually(t, testkit.Patience, "the migration to wait", func() bool {
		return queryText(t, conn,
			"SELECT count(*)::text FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))") != "0"
	})
	exec(t, conn, "SELECT FROM queen.queues; COMMIT")
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if err := migrations.Check(t.Context(), conn.PgConn(), migrations.Broker); err != nil {
		t.Error(err)
	}
}
