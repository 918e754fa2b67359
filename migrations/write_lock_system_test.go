//go:build system

package migrations_test

import (
	"context"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/benchdata"
)

func TestHoldersOfTheWriteLockDoNotReadOtherTenantsRows(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec("SELECT queengate.create_cell('eu2', 'http://127.0.0.1:1');" + benchdata.TenantsSQL(neighbours, "free", "eu1"))
	w.exec(neighbourRows)
	literal := func(id string) string { return "'" + id + "'::uuid" }
	names := strings.NewReplacer("@tenant", literal(w.acme.String()), "@cluster", literal(w.acmeMain.String()),
		"@key", literal(w.key.String()),
		"@user", literal(scan[string](w, "SELECT id::text FROM queengate.users WHERE tenant_id = $1", w.acme)), "@password", "repeat('h', 20)")

	tx, err := w.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	if _, err := tx.Exec(t.Context(), "SET LOCAL search_path = queengate; SET LOCAL track_functions = 'all'"); err != nil {
		t.Fatal(err)
	}
	reads := func() (byRelation map[string]int) {
		if err := tx.QueryRow(t.Context(), `SELECT json_object_agg(relname, pg_stat_get_xact_tuples_returned(oid))
			FROM pg_class WHERE relnamespace = 'queengate'::regnamespace`).Scan(&byRelation); err != nil {
			t.Fatal(err)
		}
		return byRelation
	}
	for write := range strings.SplitSeq(writes, "\n") {
		before := reads()
		if _, err := tx.Exec(t.Context(), "SELECT "+names.Replace(write)); err != nil {
			t.Fatalf("%s: %v", write, err)
		}
		for relation, n := range reads() {
			if n -= before[relation]; n >= neighbours/2 {
				t.Errorf("%s: read %d rows of %s", write, n, relation)
			}
		}
	}
	var missed []string
	err = tx.QueryRow(t.Context(), `SELECT array_agg(proname::text) FROM pg_proc
		WHERE prosrc ~ 'queengate\.lock_changes\(' AND pg_stat_get_xact_function_calls(oid) IS NULL`).Scan(&missed)
	if err != nil || len(missed) > 0 {
		t.Errorf("add a call of %v to writes (error: %v)", missed, err)
	}

	// The transaction still holds the lock. These read many rows, so they must not need it.
	w.exec(`SET LOCAL lock_timeout = '5s';
		SELECT queengate.sweep_logins(), queengate.sweep_records(), queengate.claim_move(gen_random_uuid(), '1 hour', NULL)
			FROM generate_series(1, 3)`)
	if n := scan[int](w, "SELECT count(*) FROM queengate.moves WHERE state = 'copying'"); n != 2 {
		t.Errorf("%d moves copy from one cell, want 2", n)
	}
	_, err = w.pool.Exec(t.Context(),
		"SET LOCAL lock_timeout = '5s'; SELECT queengate.queue_move("+literal(w.rivalOne.String())+", 'eu2', false, 1, 1, 0)")
	if err == nil || !strings.Contains(err.Error(), "could then send 40") {
		t.Errorf("a move to a cell that the queued moves fill: %v", err)
	}
}
