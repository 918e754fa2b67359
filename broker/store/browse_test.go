package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

// addBrowsed gives the queue $1 partitions with one message each, written in another order than they were filled. The group "seeded"
// has a cursor on each. It started at a time, so finding its start again would read segments.
const addBrowsed = `
WITH p AS (
    INSERT INTO queen.log_partitions (queue_id, name, last_offset, oldest_live_at, last_created_at)
    SELECT $1, n, 0, now() - interval '1 day' + n * interval '1 ms', now() - n * 7 % $3 * interval '1 ms' FROM generate_series(1, $3) n
    RETURNING id, last_created_at),
segments AS (INSERT INTO queen.log_segments SELECT id, 0, 0, last_created_at, 0, '' FROM p),
cursors AS (INSERT INTO queen.log_consumers (partition_id, consumer_group, committed) SELECT id, 'seeded', 0 FROM p)
INSERT INTO queen.group_registrations
VALUES ($2, 'orders', 'seeded', 'timestamp', now() - interval '1 hour'), ($2, 'orders', 'new', 'all', now())`

func TestBrowsingReadsEachPartitionOnceAndAQueuesReadersOnce(t *testing.T) {
	t.Parallel()
	const partitions, most = 2000, 200
	pool, err := pg.Open(t.Context(), pg.Config{DSN: pgtest.DSN(t, migrations.Broker), MaxConn: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	w := worldOn(t, pool)
	w.exec(addBrowsed, w.id, w.tenant, partitions)
	w.exec("INSERT INTO queen.queues (tenant_id, name) SELECT $1, n FROM generate_series(1, 20) n", w.tenant)
	w.exec("ANALYZE")
	for _, plans := range []string{"force_custom_plan", "force_generic_plan"} {
		w.exec("SET plan_cache_mode = " + plans)
		for _, queue := range []string{w.queue, ""} {
			var lanes []*BrowsePartition
			filter := BrowseFilter{Queue: queue, Before: w.now().Add(time.Hour)}
			rows := w.rowsRead(func() { lanes = one(w.store.BrowsePartitions(w.ctx, w.tenant, filter, most))(t) })
			if len(lanes) != most || lanes[0].LastCreatedAt.Sub(lanes[most-1].LastCreatedAt) != (most-1)*time.Millisecond {
				t.Fatalf("%s: got %d partitions, or not those written last", plans, len(lanes))
			}
			if c := lanes[0].Cursors; len(c) != 2 || fmt.Sprint(c[0].Group, c[0].Committed, c[1].Group, c[1].Committed) != "new-1seeded0" {
				t.Errorf("%s: got the cursors %+v", plans, c)
			}
			allowed := map[string]int{"log_partitions_live_due": partitions, "log_partitions_pkey": most, "log_consumers_pkey": most}
			for name, n := range rows {
				if n > allowed[name]+50 {
					t.Errorf("%s, queue %q: read %d rows of %s", plans, queue, n, name)
				}
			}
		}
		named := BrowseFilter{Partition: "7", Before: w.now().Add(time.Hour)}
		for name, n := range w.rowsRead(func() { one(w.store.BrowsePartitions(w.ctx, w.tenant, named, most))(t) }) {
			if n > 50 {
				t.Errorf("%s: read %d rows of %s for one partition", plans, n, name)
			}
		}
	}
}
