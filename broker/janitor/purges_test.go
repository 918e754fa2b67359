package janitor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit/steady"
	"github.com/queengate/queengate/wire"
)

// endlessFold is a store whose retention history never runs out of rows to fold.
type endlessFold struct {
	slowTurns
	counts map[string]int64
}

func (*endlessFold) FoldRetentionHistory(context.Context, store.TaskLease, time.Duration, time.Duration, int) (int64, error) {
	time.Sleep(time.Second)
	return foldStep, nil
}

func (s *endlessFold) ReleaseTask(_ context.Context, _ store.TaskLease, _ time.Duration, counts map[string]int64, _ error) error {
	s.counts = counts
	return nil
}

func TestAPurgeThatIsBehindStopsNoOtherAndContinuesAtOnce(t *testing.T) {
	t.Parallel()
	db, left := &endlessFold{}, int64(20)
	synctest.Test(t, func(t *testing.T) {
		j := New(slog.New(slog.DiscardHandler), db, Config{}, Hooks{Purges: []func(context.Context) (int64, error){
			func(context.Context) (int64, error) { return 0, errors.New("timeout") },
			func(context.Context) (int64, error) {
				time.Sleep(100 * time.Millisecond)
				left--
				return left, nil
			},
		}})
		j.run(t.Context(), store.TaskLease{Task: store.TaskHistory}, time.Now(), false)
		if failed := j.Stats().Errors; left != 0 || failed != 1 {
			t.Errorf("the last purge has %d steps left and %d runs failed, want 0 and 1", left, failed)
		}
	})

	w := newWorld(t)
	for wantDue, counts := range []map[string]int64{nil, db.counts} {
		if err := w.ReleaseTask(t.Context(), w.lease(store.TaskHistory), time.Second, counts, nil); err != nil {
			t.Fatal(err)
		}
		if due := w.number("SELECT count(*) FROM queen.maintenance_leases WHERE task = 'history' AND next_due_at <= now()"); due != int64(wantDue) {
			t.Errorf("after a run with %v, %d tasks are due, want %d", counts, due, wantDue)
		}
	}
}

func TestHistoryIsRecordedPerQueue(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	queues := []string{"a", "b"}
	for _, q := range queues {
		w.queue(q, `"retentionEnabled":true,"retentionSeconds":10`)
	}
	for i := range 2 * perStep {
		w.push(w.partition(queues[i%2], fmt.Sprint(i)), time.Minute, 3)
	}
	w.turn()
	if n := w.number("SELECT count(*) FROM queen.retention_history WHERE events = $1 AND messages = 3 * events", perStep); n != 2 {
		t.Errorf("%d rows cover a whole queue, want 2", n)
	}
}

// addHistory gives each of 1,000 tenants a queue with statistics for some minutes, from the full hour that is age ago.
func (w *world) addHistory(age string, minutes int) {
	w.t.Helper()
	w.exec(`WITH s AS (
		SELECT md5(t::text)::uuid AS tenant, date_trunc('hour', now() - $1::interval) + m * interval '1 minute' AS at
		FROM generate_series(0, $2 - 1) m, generate_series(1, 1000) t ORDER BY m
	), metrics AS (INSERT INTO queen.queue_metrics SELECT tenant, at, 'orders', tenant, 1, 1, 1, 1, 0, 1, 1, 0, 0, 0, 0, 0 FROM s
	), backlog AS (INSERT INTO queen.backlog_history SELECT tenant, tenant, at, 1, 0 FROM s)
	INSERT INTO queen.retention_history (tenant_id, queue, partition_id, kind, messages, raw_bytes, at)
	SELECT tenant, 'orders', 1, 'retention', 1, 1, at FROM s`, age, minutes)
}

// purgeHistory calls the routines of the history task until nothing is due, and returns how many buffers they used.
func (w *world) purgeHistory(l store.TaskLease, step int) (buffers int64) {
	w.t.Helper()
	for more := true; more; {
		var plans []struct{ Plan map[string]any }
		err := w.pool.QueryRow(w.t.Context(), `EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) SELECT
			WHERE queen.fold_retention_history($1, $2, $3, '1 day', '90 days', $4) + queen.purge_history(now() - interval '90 days', $4) > 0`,
			l.Task, l.Holder, l.Fence, step).Scan(&plans)
		if err != nil {
			w.t.Fatal(err)
		}
		plan := plans[0].Plan
		buffers += int64(plan["Shared Hit Blocks"].(float64) + plan["Shared Read Blocks"].(float64))
		more = plan["Actual Rows"].(float64) > 0
	}
	return buffers
}

// overdue returns the tables whose oldest row expired more than half a day ago.
func (w *world) overdue() string {
	w.t.Helper()
	const keep = 90 * 24 * time.Hour
	delays, err := w.PurgeDelays(w.t.Context(), keep, keep)
	if err != nil {
		w.t.Fatal(err)
	}
	maps.DeleteFunc(delays, func(_ string, seconds int64) bool { return seconds < 12*3600 })
	return strings.Join(slices.Sorted(maps.Keys(delays)), " ")
}

func TestPurgesKeepUpWithAThousandTenants(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.addHistory("91 days", 1)
	w.addHistory("2 days", 3)
	w.addHistory("1 hour", 20)
	w.queue("q", `"retentionEnabled":true,"retentionSeconds":10`)
	w.push(w.partition("q", "p"), 24*time.Hour, 1)
	if got := w.overdue(); got != "backlog_history log_segments log_txns queue_metrics retention_history" {
		t.Errorf("overdue before the purge: %s", got)
	}
	busy := w.partition("q", "load")
	load := steady.Start(t, func() error {
		if vs, err := w.PushBundle(t.Context(), []store.Segment{w.segment(busy, 1)}); err != nil || vs[0].Status != store.PushStored {
			return fmt.Errorf("push: %+v, %v", vs, err)
		}
		_, err := w.pool.Exec(t.Context(), `INSERT INTO queen.retention_history (tenant_id, queue, partition_id, kind, messages, raw_bytes, at)
			VALUES ($1, 'q', $2, 'retention', 1, 1, now())`, w.tenant, busy.ID)
		return err
	})
	l := w.lease(store.TaskHistory)
	w.purgeHistory(l, 1500)
	if n := w.number("SELECT count(*) FROM queen.retention_history WHERE partition_id IS NULL AND messages = 3"); n != 1000 {
		t.Errorf("an hour that was folded in several steps has %d complete rows, want one per tenant", n)
	}
	if w.turn(); w.overdue() != "" {
		t.Errorf("overdue after the purge: %s", w.overdue())
	}
	load.FinishWithoutFailures()
	// The least of several calls leaves out the planning. The smallest of the tables has 250 pages.
	buffers := int64(math.MaxInt64)
	for range 8 {
		buffers = min(buffers, w.purgeHistory(l, foldStep))
	}
	if buffers > 200 {
		t.Errorf("a step with nothing to delete uses %d buffers, so it reads rows that are not due", buffers)
	}
}

// BenchmarkHourlyPurge purges an hour of 1,000 tenants, beside more and more hours that are not due.
func BenchmarkHourlyPurge(b *testing.B) {
	for _, hours := range []int{1, 5} {
		b.Run(fmt.Sprint("kept=", hours), func(b *testing.B) {
			w := newBareWorld(b)
			w.addHistory("12 hours", 60*hours)
			size := w.number("SELECT pg_total_relation_size('queen.queue_metrics') + pg_total_relation_size('queen.backlog_history')")
			for b.Loop() {
				b.StopTimer()
				w.addHistory("91 days", 60)
				w.exec("UPDATE queen.maintenance_leases SET lease_until = NULL")
				b.StartTimer()
				b.ReportMetric(float64(w.purgeHistory(w.lease(store.TaskHistory), foldStep))/180_000, "buffers/row")
			}
			b.ReportMetric(float64(size)/float64(60_000*hours), "bytes/queue-minute")
		})
	}
}

func TestRegistrationsWithoutAQueueExpire(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.j.hooks.Purges = append(w.j.hooks.Purges, w.ExpireRegistrations)
	w.queue("exists", ``)
	for _, group := range []string{"g", wire.QueueModeGroup} {
		for _, queue := range []string{"exists", "polled", "recent", "abandoned"} {
			w.register(group, queue)
		}
		poll := store.GroupActivity{Scope: store.Scope{Tenant: w.tenant}, Queue: "polled", Group: group, LastPoll: time.Now()}
		if err := w.RecordActivity(t.Context(), []store.GroupActivity{poll}); err != nil {
			t.Fatal(err)
		}
	}
	w.exec("UPDATE queen.group_registrations SET created_at = now() - CASE queue WHEN 'recent' THEN 29 ELSE 31 END * interval '1 day'")
	w.exec("INSERT INTO queen.fences (tenant, attempt, state) VALUES ($1, 1, 'copying')", w.tenant)
	if w.turn(); w.number("SELECT count(*) FROM queen.group_registrations") != 8 {
		t.Error("registrations expired during a move")
	}
	w.exec("DELETE FROM queen.fences")
	w.turn()
	for queue, want := range map[string]int64{"exists": 2, "polled": 2, "recent": 2, "abandoned": 0} {
		if n := w.number("SELECT count(*) FROM queen.group_registrations WHERE queue = $1", queue); n != want {
			t.Errorf("queue %s has %d registrations, want %d", queue, n, want)
		}
	}
}
