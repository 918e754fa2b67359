package store

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

func publishAllTables(t *testing.T, pool *pgxpool.Pool) *pgxpool.Pool {
	t.Helper()
	if _, err := pool.Exec(t.Context(), "CREATE PUBLICATION everything FOR ALL TABLES"); err != nil {
		t.Fatal(err)
	}
	return pool
}

func TestRedeliveriesAndDeletionsWorkUnderAPublication(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := worldOn(t, publishAllTables(t, pgtest.New(t, migrations.Broker)))
	for _, unordered := range []bool{false, true} {
		expiredTwice := func() (queue string) {
			q := &crashQueue{jobs: w.newJobs(""), unordered: unordered}
			if !unordered {
				q.set("unordered = false, max_batch = 0")
			}
			q.add(1, false)
			q.crash(q.wantStarted(1)...)
			q.crash(q.wantStarted(1)...)
			q.wantStarted(1)
			return q.queue
		}
		w.exec("UPDATE queen.tenants SET queue_count = 10") // the helpers do not count their queues
		_, _, err := w.store.DeleteQueue(w.ctx, w.tenant, expiredTwice())
		err = errors.Join(err,
			only(w.store.ClearQueue(w.ctx, w.tenant, expiredTwice(), "")),
			only(w.store.DeleteGroup(w.ctx, w.tenant, wire.QueueModeGroup, expiredTwice(), true)),
			only(w.store.FoldUsage(w.ctx)))
		if err != nil {
			t.Errorf("unordered %v: %v", unordered, err)
		}
	}
}

func TestAMoveWorksUnderAPublication(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	source, target := newTransfer(t)
	publishAllTables(t, target.pool)
	if _, err := publishAllTables(t, source.pool).Exec(t.Context(), pushToBoth, source.tenant); err != nil {
		t.Fatal(err)
	}
	source.moveWithSkew(target, 0)
	source.do(movewire.Leave, movewire.Message{})
	for !source.do(movewire.Clear, movewire.Message{}).Done {
	}
	const segments = "SELECT count(*) FROM queen.log_segments"
	if left, arrived := source.number(segments), target.number(segments); left != 0 || arrived != 2 {
		t.Errorf("the source has %d segments and the target %d, want 0 and 2", left, arrived)
	}
}
