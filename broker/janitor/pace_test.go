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

func TestOnlyPartitionsThatLostAWholeBatchAreTrimmedAgain(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.queue("q", `"retentionEnabled":true,"retentionSeconds":10`)
	for _, name := range []string{"a", "b", "c"} {
		w.push(w.partition("q", name), time.Minute, 1)
	}
	steps := 0
	w.j = w.janitor(afterTrim{w.Store, func() { steps++ }}, Config{BatchSize: 2})
	if w.turn(); steps != 1 {
		t.Errorf("the turn took %d steps, want 1", steps)
	}
}

func TestOtherBrokersAlsoWaitAfterASlowRun(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.due()
	tasks := []store.Task{{Name: store.TaskHistory, Period: 5 * time.Second}}
	held, err := w.ClaimTasks(t.Context(), "one", time.Minute, tasks, time.Hour)
	if err != nil || len(held) != 1 {
		t.Fatal(held, err)
	}
	if err := w.ReleaseTask(t.Context(), held[0], 3*time.Second, nil, nil); err != nil {
		t.Fatal(err)
	}
	w.exec("UPDATE queen.maintenance_leases SET next_due_at = next_due_at - 2 * period")
	if held, err = w.ClaimTasks(t.Context(), "two", time.Minute, tasks, time.Hour); err != nil || len(held) != 0 {
		t.Errorf("two periods later, another broker claimed %v, %v", held, err)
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
		40 * time.Millisecond:  5 * time.Second,
		400 * time.Millisecond: 40 * time.Second,
		8 * time.Second:        time.Minute,
		20 * time.Second:       40 * time.Second,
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
// One more partition is always locked.
type slowRetention struct{ slowTurns }

const lockedPartition = 3

func (s *slowRetention) ClaimTasks(context.Context, string, time.Duration, []store.Task, time.Duration) ([]store.TaskLease, error) {
	s.starts = append(s.starts, time.Now())
	return []store.TaskLease{{Task: store.TaskRetention}}, nil
}

func (*slowRetention) RetentionFirm(context.Context, int) ([]int64, error) { return []int64{1}, nil }

func (*slowRetention) RetentionSoft(context.Context, store.SoftPosition, int) ([]int64, store.SoftPosition, error) {
	return []int64{2, lockedPartition}, store.SoftPosition{}, nil
}

func (*slowRetention) Trim(_ context.Context, _ store.TaskLease, ids []int64, _ int, _ bool) (store.Trimmed, error) {
	if ids[0] == lockedPartition {
		return store.Trimmed{Busy: ids}, nil
	}
	time.Sleep(budget + time.Second)
	return store.Trimmed{Moved: ids[:1], Busy: ids[1:], Segments: 1}, nil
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

// slowTasks is a store with four tasks per turn, whose claims expire.
type slowTasks struct {
	slowTurns
	expires [4]time.Time // by fence
}

func (s *slowTasks) ClaimTasks(_ context.Context, _ string, lease time.Duration, _ []store.Task, _ time.Duration) (held []store.TaskLease, err error) {
	for fence := range s.expires {
		held = append(held, store.TaskLease{Task: store.TaskWrites, Fence: int64(fence)})
		s.expires[fence] = time.Now().Add(lease)
	}
	return held, nil
}

func (s *slowTasks) RenewTask(_ context.Context, l store.TaskLease, lease time.Duration) error {
	if time.Now().After(s.expires[l.Fence]) {
		return store.ErrFenced
	}
	s.expires[l.Fence] = time.Now().Add(lease)
	return nil
}

func (s *slowTasks) PurgeWrites(ctx context.Context, l store.TaskLease, limit int) (int64, error) {
	if time.Now().After(s.expires[l.Fence]) {
		return 0, store.ErrFenced
	}
	return s.slowTurns.PurgeWrites(ctx, l, limit)
}

func TestTheLastTaskOfALongTurnKeepsItsClaim(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := New(slog.New(slog.DiscardHandler), &slowTasks{slowTurns: slowTurns{took: 15 * time.Second}}, Config{}, Hooks{})
		if err := j.Turn(t.Context()); err != nil {
			t.Fatal(err)
		}
		if s := j.Stats(); s.Runs[store.TaskWrites] != 4 || s.Fenced != 0 {
			t.Errorf("%d runs, of which %d had lost their claim; want 4 and 0", s.Runs[store.TaskWrites], s.Fenced)
		}
	})
}

// backlog is a store whose one task never ends. It records the time between its first two steps, for each turn.
type backlog struct {
	slowTurns
	last   time.Time
	behind time.Duration
	gaps   []time.Duration
}

func (s *backlog) ClaimTasks(context.Context, string, time.Duration, []store.Task, time.Duration) ([]store.TaskLease, error) {
	s.last, s.gaps = time.Time{}, append(s.gaps, 0)
	return []store.TaskLease{{Task: store.TaskWrites, Behind: s.behind}}, nil
}

func (s *backlog) ReleaseTask(_ context.Context, _ store.TaskLease, took time.Duration, _ map[string]int64, _ error) error {
	s.behind += took
	return nil
}

func (s *backlog) PurgeWrites(context.Context, store.TaskLease, int) (int64, error) {
	if gap := &s.gaps[len(s.gaps)-1]; *gap == 0 && !s.last.IsZero() {
		*gap = time.Since(s.last)
	}
	s.last = time.Now()
	time.Sleep(time.Second)
	return writesStep, nil
}

func TestStepsArePacedUnlessTheJanitorStaysBehind(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), pacedCatchUp+time.Minute)
		defer cancel()
		db := &backlog{}
		if err := New(slog.New(slog.DiscardHandler), db, Config{}, Hooks{}).Run(ctx); err != nil {
			t.Fatal(err)
		}
		if db.gaps[0] != 2*time.Second || db.gaps[1] != 2*time.Second || db.gaps[len(db.gaps)-2] != time.Second {
			t.Errorf("steps of a second start %v apart, want 2s in the first turns and 1s in the last", db.gaps)
		}
	})
}

func TestOnlyQuietPartitionsShareLargeSteps(t *testing.T) {
	t.Parallel()
	for segments, maxStep := range map[int]int64{1: perQuietStep, quietRows + 1: perStep} {
		w := newBareWorld(t)
		w.fillAged(1, 2*perQuietStep, "true", 2*time.Hour)
		w.exec("INSERT INTO queen.log_segments SELECT partition_id, n, n, created_at, 0, blob FROM queen.log_segments, generate_series(1, $1 - 1) n", segments)
		w.exec("UPDATE queen.log_partitions SET segments = $1::bigint, last_offset = $1::bigint - 1", segments)
		w.turn()
		if n := w.number("SELECT max(events) FROM queen.retention_history"); n != maxStep {
			t.Errorf("partitions with %d segments had a step of %d, want %d", segments, n, maxStep)
		}
	}
}
