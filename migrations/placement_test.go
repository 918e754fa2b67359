package migrations_test

import (
	"strings"
	"testing"
)

func TestACellsSumsFollowEveryChangeOfItsClusters(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec(`SELECT queengate.create_cell('eu2', 'http://127.0.0.1:1'),
		queengate.create_plan('p', 'P', '{"max_msgs_per_sec": 10, "max_retained_bytes": 100}')`)
	for _, step := range []struct{ sql, want string }{
		{"UPDATE queengate.clusters SET plan_code = 'p'", "eu1 2 20 200 0, eu2 0 0"},
		{"SELECT queengate.create_cluster(id, slug, 'p', 'eu2') FROM queengate.tenants", "eu1 2 20 200 0, eu2 2 20 200 0"},
		{`UPDATE queengate.clusters SET overrides = '{"max_msgs_per_sec": null, "max_retained_bytes": null}' WHERE slug = 'acme'`, "eu1 2 20 200 0, eu2 2 1010 100 1"},
		{`UPDATE queengate.clusters SET cell = 'eu2', overrides = '{"max_msgs_per_sec": 5, "max_queues": 1}' WHERE cell = 'eu1'`, "eu1 0 0, eu2 4 1020 300 1"},
		{`SELECT queengate.set_plan('p', '{"max_msgs_per_sec": 20}')`, "eu1 0 0, eu2 4 1030 300 1"},
		{"SELECT queengate.delete_tenant(id, true), queengate.delete_cell('eu1') FROM queengate.tenants WHERE slug = 'acme'", "eu2 2 25 200 0"},
	} {
		w.exec(step.sql)
		if got := scan[string](w, `SELECT string_agg(concat_ws(' ', slug, clusters, committed_msgs_per_sec, committed_bytes, unlimited_storage_clusters),
			', ' ORDER BY slug) FROM queengate.cell_capacity`); got != step.want {
			t.Errorf("after %s: got %q, want %q", step.sql, got, step.want)
		}
	}
}

func TestPlacementPrefersCellsWithDiskRoom(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for _, step := range []struct{ call, want string }{
		{"create_cell('idle', 'http://127.0.0.1:1')", "idle"},
		{"record_cell_size('idle', 800)", "idle"}, // its disk is unknown
		{"set_cell_disk('idle', 1000)", "idle"},
		{"record_cell_size('idle', 801)", "eu1"},
		{"set_cell_disk('eu1', 1000)", "eu1"}, // not measured yet
		{"record_cell_size('eu1', 900)", "idle"},
		{"record_cell_size('idle', 2000)", "eu1"},
		{"set_cell_disk('idle', 5000)", "idle"},
	} {
		w.exec("SELECT queengate." + step.call)
		if got := scan[string](w, "SELECT queengate.least_loaded_cell('free')"); got != step.want {
			t.Errorf("after %s: got cell %s, want %s", step.call, got, step.want)
		}
	}
}

func TestQueuedMovesShareTheFreeDiskOfTheirTarget(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec(`SELECT queengate.create_cell('small', 'http://127.0.0.1:1'), queengate.check_disk('small', 1000000),
		queengate.set_cell_disk('small', 1000), queengate.record_cell_size('small', 400)`)
	move := func(cluster, bytes int, force bool) error {
		const query = `SELECT queengate.queue_move((SELECT id FROM queengate.clusters ORDER BY id OFFSET $1 LIMIT 1), 'small', $3, 1, 1, $2)`
		_, err := w.pool.Exec(t.Context(), query, cluster, bytes, force)
		return err
	}
	if err := move(0, 500, false); err != nil {
		t.Fatal(err)
	}
	if err := move(1, 101, false); err == nil || !strings.Contains(err.Error(), "has 100 bytes left") {
		t.Errorf("a move that does not fit beside the first: %v", err)
	}
	if err := move(1, 101, true); err != nil {
		t.Errorf("a forced move: %v", err)
	}
}
