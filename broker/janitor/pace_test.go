package janitor

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/queengate/queengate/broker/store"
)

// afterTrim is a store that calls a function after each step of retention.
type afterTrim struct {
	Store
	then func()
}

func (s afterTrim) Trim(ctx context.Context, l store.TaskLease, ids []int64, batch int, wait bool) (store.Trimmed, error) {
	defer s.then()
	return s.Store.Trim(ctx, l, ids, batch, wait)
}

func TestATurnLeavesWhatExpiresDuringIt(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.queue("q", `"retentionEnabled":true,"retentionSeconds":10`)
	p, steps := w.partition("q", "p"), 0
	w.push(p, time.Minute, 1)
	w.j = w.janitor(afterTrim{w.Store, func() {
		steps++
		w.push(p, time.Minute, 1)
	}}, Config{})
	if w.turn(); steps != 1 {
		t.Errorf("the turn took %d steps, want 1", steps)
	}
}

// slowTurns is a store on which each turn has two tasks that take a fixed time per step. As on a busy cell, every step
// finds a row that has just expired.
type slowTurns struct {
	Store
	took   time.Duration
	starts []time.Time
}

func (s *slowTurns) ClaimTasks(context.Context, string, time.Duration, []store.Task, time.Duration) ([]store.TaskLease, error) {
	s.starts = append(s.starts, time.Now())
	return []store.TaskLease{{Task: store.TaskWrites}, {Task: store.TaskWrites}}, nil
}

func (s *slowTurns) PurgeWrites(context.Context, store.TaskLease, int) (int64, error) {
	time.Sleep(s.took)
	return 1, nil
}

func (*slowTurns) RenewTask(context.Context, store.TaskLease, time.Duration) error { return nil }

func (*slowTurns) ReleaseTask(context.Context, store.TaskLease, time.Duration, map[string]int64, error) error {
	return nil
}

func TestLongTurnsAreSpacedOutUnlessTheJanitorIsBehind(t *testing.T) {
	t.Parallel()
	for took, want := range map[time.Duration]time.Duration{
		100 * time.Millisecond: 5 * time.Second,
		time.Second:            40 * time.Second,
		8 * time.Second:        time.Minute,
		15 * time.Second:       30 * time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			db := &slowTurns{took: took}
			if err := New(slog.New(slog.DiscardHandler), db, Config{}, Hooks{}).Run(ctx); err != nil {
				t.Fatal(err)
			}
			if got := db.starts[1].Sub(db.starts[0]); got != want {
				t.Errorf("turns with two tasks of %v start %v apart, want %v", took, got, want)
			}
		})
	}
}

// slowRetention is a store on which each kind of rule lets one segment go per turn, and trimming it outlasts the budget.
type slowRetention struct{ slowTurns }

func (s *slowRetention) ClaimTasks(context.Context, string, time.Duration, []store.Task, time.Duration) ([]store.TaskLease, error) {
	s.starts = append(s.starts, time.Now())
	return []store.TaskLease{{Task: store.TaskRetention}}, nil
}

func (*slowRetention) RetentionFirm(context.Context, int) ([]int64, error) { return []int64{1}, nil }

func (*slowRetention) RetentionSoft(context.Context, store.SoftPosition, int) ([]int64, store.SoftPosition, error) {
	return []int64{2}, store.SoftPosition{}, nil
}

func (*slowRetention) Trim(_ context.Context, _ store.TaskLease, ids []int64, _ int, _ bool) (store.Trimmed, error) {
	time.Sleep(budget + time.Second)
	return store.Trimmed{Moved: ids, Segments: 1}, nil
}

func (*slowRetention) SweepTrimmed(context.Context, store.TaskLease, int) (int64, error) {
	return 0, nil
}

func TestRetentionThatIsSlowButCompleteIsNotRepeatedAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		db := &slowRetention{}
		if err := New(slog.New(slog.DiscardHandler), db, Config{}, Hooks{}).Run(ctx); err != nil {
			t.Fatal(err)
		}
		if got := db.starts[1].Sub(db.starts[0]); got != time.Minute {
			t.Errorf("turns start %v apart, want a minute", got)
		}
	})
}
