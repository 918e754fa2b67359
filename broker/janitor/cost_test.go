package janitor

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

const (
	logRowsRead = `SELECT sum(seq_tup_read + idx_tup_fetch)::bigint FROM pg_stat_xact_user_tables WHERE relname IN ('log_segments', 'log_txns')`
	buffersRead = `SELECT sum(pg_stat_get_xact_blocks_fetched(oid))::bigint FROM pg_class WHERE relnamespace = 'queen'::regnamespace`

	// findWork has the reads with which a turn and the metrics look for expired rows.
	findWork = `SELECT queen.reschedule_trims(task, clock_timestamp()), queen.task_due(task, '30 days') FROM unnest('{retention,sidecar}'::text[]) task;
		SELECT queen.retention_firm(5000), queen.retention_soft(NULL, NULL, NULL, 5000), queen.sidecar_due(5000), queen.purge_delays('1 day', '1 day')`
)

// cost returns by how much a statement raises a counter.
func (w *world) cost(tx pgx.Tx, counter, sql string, args ...any) int64 {
	w.t.Helper()
	read := func() (n int64) {
		if err := tx.QueryRow(w.t.Context(), counter).Scan(&n); err != nil {
			w.t.Fatal(err)
		}
		return n
	}
	before := read()
	if _, err := tx.Exec(w.t.Context(), sql, args...); err != nil {
		w.t.Fatal(err)
	}
	return read() - before
}

func TestAPurgeStopsAtTheFirstRowThatStays(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		task, options string
		old           int
	}{
		"hashes":        {store.TaskSidecar, ``, 5},
		"age":           {store.TaskRetention, `"retentionEnabled":true,"retentionSeconds":3600`, 5},
		"waiting time":  {store.TaskRetention, `"maxWaitTimeSeconds":3600`, 5},
		"lagging group": {store.TaskRetention, `"retentionEnabled":true,"completedRetentionSeconds":3600`, 400},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newBareWorld(t)
			w.queue("q", c.options)
			p := w.partition("q", "p")
			w.exec(`WITH s AS (
				INSERT INTO queen.log_segments SELECT $1, n, n, now() - (n < $2)::integer * interval '1 day', 0, '' FROM generate_series(0, 399) n RETURNING *)
				INSERT INTO queen.log_txns SELECT partition_id, base_offset, end_offset, created_at, '' FROM s`, p.ID, c.old)
			w.exec("UPDATE queen.log_partitions SET last_offset = 399, segments = 400 WHERE id = $1", p.ID)
			w.shift(p, 0, 0)
			w.commit(p, "g", 4)
			l, tx := w.lease(c.task), w.begin()
			read := w.cost(tx, logRowsRead, trimSQL, l.Task, l.Holder, l.Fence, []int64{p.ID}, false) +
				w.cost(tx, logRowsRead, "SELECT queen.sweep_trimmed($1, $2, $3, 1000)", l.Task, l.Holder, l.Fence)
			if err := tx.Commit(t.Context()); err != nil {
				t.Fatal(err)
			}
			purged := w.number("SELECT 800 - (SELECT count(*) FROM queen.log_segments) - (SELECT count(*) FROM queen.log_txns)")
			if t.Logf("read %d rows to purge %d", read, purged); purged != 5 || read > 20 {
				t.Error("want at most 20 rows read to purge 5")
			}
		})
	}
}

func TestIdleQueuesAreNotRead(t *testing.T) {
	t.Parallel()
	w := worldOn(t, pgtest.New(t, migrations.Broker))
	w.queue("active", `"retentionEnabled":true,"retentionSeconds":60`)
	// A third each is empty, has young messages, and has old messages without retention.
	w.exec(`WITH q AS (
		INSERT INTO queen.queues (tenant_id, name, retention_enabled, retention_seconds) SELECT $1, n, n % 3 < 2, 3600 FROM generate_series(1, 1500) n RETURNING *)
		INSERT INTO queen.log_partitions (queue_id, name, oldest_live_at, oldest_txn_at)
		SELECT id, 'p', (ARRAY[now(), now() - interval '1 day'])[name::integer % 3], (ARRAY[now()])[name::integer % 3] FROM q`, w.tenant)
	w.turn()
	w.push(w.partition("active", "p"), time.Hour, 1)
	if n := w.cost(w.begin(), buffersRead, findWork); n > 1000 {
		t.Errorf("read %d buffers beside 1,500 idle queues, want at most 1,000 even before a vacuum", n)
	}
}

// Versions made by an open transaction cannot be pruned, like those that a backup's snapshot keeps.
func TestWorkListsSkipOldPartitionVersions(t *testing.T) {
	t.Parallel()
	w := worldOn(t, pgtest.New(t, migrations.Broker))
	w.queue("q", `"retentionEnabled":true,"retentionSeconds":3600,"completedRetentionSeconds":3600`)
	w.push(w.partition("q", "p"), 62*time.Minute, 1)
	tx := w.begin()
	const entriesRead = `SELECT sum(pg_stat_get_xact_tuples_returned(oid))::bigint FROM pg_class WHERE relname LIKE 'log_partitions_%_due'`
	w.cost(tx, entriesRead, `DO $$ BEGIN FOR i IN 1..300 LOOP
		UPDATE queen.log_partitions SET oldest_live_at = oldest_live_at + '1 ms', oldest_txn_at = oldest_txn_at + '1 ms'; END LOOP; END $$;`+findWork)
	if n := w.cost(tx, entriesRead, findWork); n > 20 {
		t.Errorf("the second search read %d index entries of one partition, want at most 20", n)
	}
}

func TestAShorterRuleAppliesToAScheduledQueue(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for i, before := range []string{``, `"retentionEnabled":true,"retentionSeconds":86400`} {
		queue := fmt.Sprint("q", i)
		w.queue(queue, before)
		p := w.partition(queue, "p")
		w.push(p, time.Minute, 1)
		w.turn()
		w.wantLog(p, "0..1")
		w.queue(queue, `"retentionEnabled":true,"retentionSeconds":10`)
		w.turn()
		w.wantLog(p, "1..1")
	}
}

func TestRescheduleKeepsAnUncommittedChange(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.queue("q", "")
	p := w.partition("q", "p")
	w.push(p, time.Minute, 1)
	tx := w.begin()
	if _, err := tx.Exec(t.Context(), "UPDATE queen.queues SET max_wait_time_seconds = 10"); err != nil {
		t.Fatal(err)
	}
	w.turn()
	if err := tx.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.turn()
	w.wantLog(p, "1..1")
	w.turn()
	if n := w.number("SELECT count(*) FROM queen.trim_schedule WHERE task = 'retention'"); n != 0 {
		t.Errorf("the empty queue has %d rows in the schedule", n)
	}
}

// One step has partitions of several queues in any order, with different rules, readers and cursors. One of them is locked.
func TestAStepReadsEachQueueOnceAndKeepsItsPartitionsApart(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const completed = `"retentionEnabled":true,"completedRetentionSeconds":60`
	w.queue("age", `"retentionEnabled":true,"retentionSeconds":60`)
	w.queue("done", completed)
	w.queue("waits", completed)
	w.register("late", "waits")
	var ids []int64
	for i := range 6 {
		for _, queue := range []string{"waits", "age", "done"} {
			p := w.partition(queue, fmt.Sprint(i))
			w.push(p, time.Hour, 2, 2)
			w.commit(p, "g", min(int64(i)-1, 3))
			ids = slices.Insert(ids, 0, p.ID)
		}
	}
	w.cost(w.begin(), "SELECT 0", "SELECT FROM queen.log_partitions WHERE id = $1 FOR NO KEY UPDATE", w.partition("age", "1").ID)
	const lookups = "SELECT pg_stat_get_xact_numscans(indexrelid) FROM pg_index WHERE indrelid = 'queen.queues'::regclass AND indisprimary"
	l, tx := w.lease(store.TaskRetention), w.begin()
	if n := w.cost(tx, lookups, trimSQL, l.Task, l.Holder, l.Fence, ids, false); n > 9 {
		t.Errorf("%d lookups of three queues, want at most three each", n)
	}
	var starts string
	w.check(tx.QueryRow(t.Context(), "SELECT string_agg(log_start::text, '' ORDER BY queue_id, name) FROM queen.log_partitions WHERE id = ANY ($1)", ids).Scan(&starts))
	w.check(tx.Commit(t.Context()))
	if want := "404444" + "002244" + "000000"; starts != want {
		t.Errorf("the logs start at %s, want %s", starts, want)
	}
	if n := w.number("SELECT sum(unfinished)::bigint FROM queen.retention_history"); n != 4+2+1 {
		t.Errorf("%d unfinished messages were removed, want 7", n)
	}
}

func TestAnEmptiedPartitionLosesOnlyExpiredHashesInTheSameStep(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.queue("q", `"retentionEnabled":true,"retentionSeconds":60,"dedupWindowSeconds":3600`)
	for _, c := range []struct {
		age     time.Duration
		enabled bool
		want    int64
	}{{2 * time.Hour, true, 2}, {50 * time.Minute, true, 0}, {2 * time.Hour, false, 0}} {
		p := w.partition("q", fmt.Sprint(c.age, c.enabled))
		w.push(p, c.age, 1, 1)
		w.exec("UPDATE queen.maintenance_leases SET lease_until = NULL, enabled = $1 OR task <> 'sidecar'", c.enabled)
		if got, err := w.Trim(t.Context(), w.lease(store.TaskRetention), []int64{p.ID}, 1000, false); err != nil || got.Segments != 2 || got.Txns != c.want {
			t.Errorf("%+v: %+v, %v", c, got, err)
		}
	}
}

func TestTheBacklogOfOneQueueDoesNotFillEveryWorkList(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	var last store.Partition
	for _, queue := range []string{"first", "last"} {
		w.queue(queue, `"retentionEnabled":true,"retentionSeconds":60`)
		last = w.partition(queue, "p")
		w.push(last, 24*time.Hour, 1)
	}
	for _, list := range []string{"retention_firm", "sidecar_due"} {
		if w.number("SELECT count(*) FROM generate_series(1, 50) n, queen."+list+"(n / n) id WHERE id = $1", last.ID) == 0 {
			t.Errorf("%s never starts with the last queue", list)
		}
	}
}

func TestWorkListsInterleaveTenants(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.fillAged(200, 1, "true", 24*time.Hour)
	w.tenant = uuid.New()
	w.queue("q", `"retentionEnabled":true,"retentionSeconds":60`)
	quiet := w.partition("q", "p")
	w.push(quiet, 24*time.Hour, 1)
	for _, list := range []string{"retention_firm", "sidecar_due"} {
		if n := w.number("SELECT count(*) FROM generate_series(1, 10) n, queen."+list+"(2 * n / n) id WHERE id = $1", quiet.ID); n != 10 {
			t.Errorf("%s has the quiet tenant in %d of 10 lists of two partitions", list, n)
		}
	}
}
