package store

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

// addNeighbours adds 1,000 tenants with a row in each table that claims, acks, renewals and timers read.
const addNeighbours = `
WITH t AS (INSERT INTO queen.tenants (tenant_id) SELECT gen_random_uuid() FROM generate_series(1, 1000) RETURNING tenant_id),
q AS (INSERT INTO queen.queues (tenant_id, name) SELECT tenant_id, 'orders' FROM t RETURNING id, tenant_id),
p AS (INSERT INTO queen.log_partitions (queue_id, name, last_offset) SELECT id, 'Default', 0 FROM q RETURNING id, queue_id),
fences AS (INSERT INTO queen.fences (tenant, attempt, state) SELECT tenant_id, 1, 'active' FROM t),
groups AS (INSERT INTO queen.group_registrations SELECT tenant_id, 'orders', $1, 'all', now() FROM t),
segments AS (INSERT INTO queen.log_segments SELECT id, 0, 0, now(), 0, '' FROM p),
hashes AS (INSERT INTO queen.log_txns SELECT id, 0, 0, now(), '' FROM p),
cursors AS (INSERT INTO queen.log_consumers (partition_id, consumer_group) SELECT id, $1 FROM p),
spans AS (INSERT INTO queen.log_spans SELECT id, 0, 0, 0, now(), 1, 0, 0, gen_random_uuid(), $1 FROM p),
counts AS (INSERT INTO queen.timer_counts SELECT tenant_id, false, 1 FROM t)
INSERT INTO queen.timers SELECT q.tenant_id, gen_random_uuid(), p.id, now() + interval '1 day', now(), now(), 0, p.id % 64, 'orders', 'k', 'k', '', ''
  FROM p JOIN q ON q.id = p.queue_id`

// useSharedCommits claims, renews and acks in every way on both kinds of queue, and sets and fires a timer in p.
func (w *world) useSharedCommits(p Partition) {
	ordered, jobs := w.lane(uuid.NewString()), w.newJobs("")
	for _, l := range []lane{ordered, jobs.lane} {
		w.push(l, 4)
		for offset, status := range []wire.AckStatus{wire.AckCompleted, wire.AckCompleted, wire.AckDLQ, wire.AckFailed} {
			c := w.claim(wire.QueueModeGroup, l)
			c.Budget, c.Unordered, c.Ready = 1, l != ordered, offset > 1
			w.pop(c)
			w.renew(w.waitingExtensions(c))
			item := AckItem{Hash: segment.HashID(txn(int64(offset))), Status: status, Offset: int64(offset)}
			if offset == 1 {
				item.Offset = -1
			}
			if v := w.ack(w.group(l, c.Worker.String(), item))[0]; !v.Items[0].Success {
				w.t.Fatalf("ack of offset %d: %+v", offset, v)
			}
		}
	}
	if quiet := w.newQuietJobs(""); !w.pushClaiming(quiet.lane, "job", quiet.wish(1)) {
		w.t.Fatal("the push leased no job")
	}
	w.applyTimers(scheduleCall(p, time.Hour, "later"), scheduleCall(p, 0, "now"))
	if fired, err := w.store.FireTimers(w.ctx, w.dueTimers(10, 1<<20), false); err != nil || len(fired) != 1 {
		w.t.Fatalf("fired %+v, %v", fired, err)
	}
}

// rowsRead returns the rows and index entries that f reads, by table or index. The world must have a single connection.
func (w *world) rowsRead(f func()) (rows map[string]int) {
	w.exec("SELECT pg_stat_force_next_flush()")
	w.exec("SELECT pg_stat_reset()")
	f()
	w.exec("SELECT pg_stat_force_next_flush()")
	w.scan("SELECT json_object_agg(relname, pg_stat_get_tuples_returned(oid)) FROM pg_class WHERE relnamespace = 'queen'::regnamespace", nil, &rows)
	return rows
}

// newSingleSessionWorld returns a world for rowsRead.
func newSingleSessionWorld(t *testing.T) *world {
	t.Helper()
	pool, err := pg.Open(t.Context(), pg.Config{DSN: pgtest.DSN(t, migrations.Broker), MaxConn: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return worldOn(t, pool)
}

func TestRequiredLeasesShareOneSearch(t *testing.T) {
	t.Parallel()
	pool, err := pg.Open(t.Context(), pg.Config{DSN: pgtest.DSN(t, migrations.Broker), MaxConn: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	w := worldOn(t, pool)
	const partitions = 40
	var held, unknown []string
	for i := range partitions {
		l := w.lane(strconv.Itoa(i))
		w.push(l, 1)
		lease, _ := w.lease(l, 1)
		held, unknown = append(held, lease), append(unknown, uuid.NewString())
	}
	out := w.lane("out")
	for name, c := range map[string]struct {
		leases []string
		stale  int
	}{
		"held": {held, -1}, "one held": {held[7:8], -1}, "unknown": {unknown, 0}, "mixed": {slices.Concat(held, unknown), partitions},
	} {
		var v TransactionVerdict
		rows := w.rowsRead(func() {
			v = w.transact(Transaction{Pushes: []Segment{w.segmentOf(out, name)}, Fenced: true, Leases: c.leases})
		})
		if v.StaleLease != c.stale || (v.Status == TransactionCommitted) != (c.stale < 0) {
			t.Errorf("%s: verdict %+v", name, v)
		}
		if read := rows["log_consumers_pkey"] + rows["log_consumers"]; read == 0 || read > 2*partitions {
			t.Errorf("%s: %d cursors were read, of %d", name, read, partitions)
		}
	}
}
