package janitor

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/queengate/queengate/broker/store"
)

func (w *world) wantBehind(when string, want time.Duration) {
	w.t.Helper()
	if totals, err := w.CellTotals(w.t.Context()); err != nil || totals.RetentionBehind != want {
		w.t.Errorf("%s: retention is %v behind, want %v; %v", when, totals.RetentionBehind, want, err)
	}
}

func TestTimeBehindIsSharedByBrokersAndEndsWithTheBacklog(t *testing.T) {
	t.Parallel()
	for _, task := range []string{store.TaskRetention, store.TaskSidecar} {
		w := newWorld(t)
		w.queue("q", `"retentionEnabled":true,"retentionSeconds":60`)
		w.push(w.partition("q", "p"), 24*time.Hour, 1)
		w.check(w.ReleaseTask(t.Context(), w.lease(task), time.Minute, map[string]int64{}, context.Canceled))
		w.wantBehind("after a restart", 0)
		for range 2 { // each lease has another holder
			w.check(w.ReleaseTask(t.Context(), w.lease(task), time.Minute, map[string]int64{"cutShort": 1}, nil))
		}
		l := w.lease(task)
		if l.Behind != 2*time.Minute {
			t.Errorf("the third broker finds %s %v behind, want 2m", task, l.Behind)
		}
		w.check(w.ReleaseTask(t.Context(), l, time.Minute, map[string]int64{}, context.Canceled))
		w.wantBehind("after a restart during a backlog", 2*time.Minute)
		w.exec("UPDATE queen.maintenance_leases SET enabled = false")
		w.wantBehind("while switched off", 0)
		w.exec("UPDATE queen.maintenance_leases SET enabled = true")
		w.turn()
		w.wantBehind("after a complete run", 0)
	}
}

func TestMessagesThatMustStayAreNoBacklog(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.j = w.janitor(w.Store, Config{BatchSize: 1}) // so that each queue fills a work list
	for queue, rule := range map[string]string{
		"held":    `"retentionSeconds":60,"retentionSinkHold":"g"`,
		"stalled": `"completedRetentionSeconds":60`,
		"locked":  `"retentionSeconds":60`,
	} {
		w.queue(queue, `"retentionEnabled":true,`+rule)
		w.register("g", queue)
		for _, name := range "abcde" {
			w.push(w.partition(queue, string(name)), 10*time.Minute, 1)
		}
	}
	_, err := w.begin().Exec(t.Context(), "SELECT FROM queen.log_partitions p JOIN queen.queues q ON q.id = queue_id WHERE q.name = 'locked' FOR UPDATE OF p")
	w.check(err)
	w.turn()
	w.wantBehind("with a hold, a stalled group and the locks of a clear", 0)
	if s := w.j.Stats(); s.Runs[store.TaskRetention] != 1 || s.Segments != 0 {
		t.Errorf("want a run that removes nothing: %+v", s)
	}
}

// lateRetention is a store whose steps take a second. It counts those that are running.
type lateRetention struct {
	slowTurns
	behind  time.Duration
	running atomic.Int64
}

func (s *lateRetention) ClaimTasks(context.Context, string, time.Duration, []store.Task, time.Duration) ([]store.TaskLease, error) {
	return []store.TaskLease{{Task: store.TaskSidecar, Behind: s.behind}}, nil
}

func (*lateRetention) SidecarDue(context.Context, int) ([]int64, error) {
	return make([]int64, 24), nil
}

func (s *lateRetention) Trim(ctx context.Context, l store.TaskLease, ids []int64, _ int, _ bool) (store.Trimmed, error) {
	_, err := s.SweepTrimmed(ctx, l, 0)
	return store.Trimmed{Moved: ids}, err
}

func (s *lateRetention) SweepTrimmed(context.Context, store.TaskLease, int) (int64, error) {
	s.running.Add(1)
	defer s.running.Add(-1)
	time.Sleep(time.Second)
	return 0, nil
}

func TestRetentionThatIsBehindAddsConnections(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		configured int
		behind     time.Duration
		want       int64
	}{{1, 0, 1}, {1, budget, 1}, {1, widenAfter, 2}, {1, time.Hour, 4}, {2, widenAfter, 3}, {6, 0, 6}, {6, time.Hour, 6}} {
		synctest.Test(t, func(t *testing.T) {
			db, done := &lateRetention{behind: c.behind}, make(chan error)
			j := New(slog.New(slog.DiscardHandler), db, Config{Parallelism: c.configured, CatchUpParallelism: 4}, Hooks{})
			go func() { done <- j.Turn(t.Context()) }()
			for _, steps := range []string{"trims", "sweeps"} {
				if synctest.Wait(); db.running.Load() != c.want {
					t.Errorf("%+v: %d %s run at once", c, db.running.Load(), steps)
				}
				time.Sleep(time.Second)
			}
			if err := <-done; err != nil {
				t.Error(err)
			}
		})
	}
}

func TestConcurrentSweepsTakeDifferentRanges(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.queue("q", `"retentionEnabled":true,"retentionSeconds":60`)
	a, b := w.partition("q", "a"), w.partition("q", "b")
	w.push(a, 10*time.Minute, 1)
	w.push(b, 10*time.Minute, 1)
	l := w.lease(store.TaskRetention)
	_, err := w.Trim(t.Context(), l, []int64{a.ID, b.ID}, 1, false)
	w.check(err)
	for i := range 2 {
		var rows int
		w.check(w.begin().QueryRow(t.Context(), "SELECT queen.sweep_trimmed($1, $2, $3, 1)", l.Task, l.Holder, l.Fence).Scan(&rows))
		if rows != 1 {
			t.Errorf("sweep %d deleted %d rows, want 1", i, rows)
		}
	}
}
