//go:build system

package store

import (
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestSharedCommitsDoNotReadOtherQueues(t *testing.T) {
	t.Parallel()
	w := newSingleSessionWorld(t)
	p := w.timerPartition(w.tenant, "p")
	for range 6 { // after which PostgreSQL keeps its plans
		w.useSharedCommits(p)
	}
	w.exec(addNeighbours, wire.QueueModeGroup)
	w.exec("INSERT INTO queen.queues (tenant_id, name) SELECT $1, n FROM generate_series(1, 1000) n", w.tenant)
	for _, plans := range []string{"of a small cell", "after ANALYZE"} {
		rows := w.rowsRead(func() { w.useSharedCommits(p) })
		if rows["log_consumers_pkey"] == 0 {
			t.Fatal("no reads were counted")
		}
		for name, n := range rows {
			if n >= 1000 {
				t.Errorf("the plans %s read %d rows of %s", plans, n, name)
			}
		}
		w.exec("ANALYZE")
	}
}
