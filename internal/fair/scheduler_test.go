package fair

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func usual(string) Weight { return Usual }

// contended returns a scheduler for two cores on which two owners have been seen.
func contended(total int, weigh func(string) Weight) *Scheduler[string] {
	s := NewScheduler(LimitsFor(total, 2), weigh)
	s.Seen("a", time.Now())
	s.Seen("b", time.Now())
	return s
}

// work runs one turn of length d.
func work(t *testing.T, s *Scheduler[string], owner, kind string, d time.Duration) {
	turn := s.Begin(owner, kind, time.Hour, nil)
	if turn == nil {
		t.Errorf("%s got no turn for %s", owner, kind)
		return
	}
	time.Sleep(d)
	turn.End()
}

// take begins turns until one would have to wait, and returns those that it got.
func take(s *Scheduler[string], owner, kind string) (turns []*Turn[string]) {
	for turn := s.Begin(owner, kind, 0, nil); turn != nil; turn = s.Begin(owner, kind, 0, nil) {
		turns = append(turns, turn)
	}
	return turns
}

func TestSchedulerLimitsSlowAndQuickWorkSeparately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := contended(16, usual)
		owners := []string{"a", "b", "c", "d", "e"}
		for _, owner := range owners {
			work(t, s, owner, "report", time.Second)
		}
		for i, want := range []int{1, 1, 1, 1, 0} {
			if got := len(take(s, owners[i], "report")); got != want {
				t.Errorf("%s runs %d slow turns, want %d", owners[i], got, want)
			}
		}
		for _, owner := range []string{"a", "e"} {
			if got := len(take(s, owner, "lookup")); got != 4 {
				t.Errorf("%s runs %d quick turns beside the slow ones, want 4", owner, got)
			}
		}
	})
}

func TestSchedulerGivesAnOwnerWithoutCompetitionMostTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := contended(16, usual)
		work(t, s, "b", "report", time.Second)
		time.Sleep(contentionWindow)
		s.Seen("b", time.Now())
		if got := len(take(s, "b", "report")); got != 12 {
			t.Errorf("%d turns, want 12 of 16", got)
		}
		s.Seen("a", time.Now())
		if got := len(take(s, "a", "lookup")); got != 4 {
			t.Errorf("a newcomer got %d turns, want the other 4", got)
		}
	})
}

func TestSchedulerSharesTimeByWeight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		weights := map[string]Weight{"long": Usual, "short": Usual, "heavy": 3 * Usual}
		lengths := map[string]time.Duration{"long": 400 * time.Millisecond, "short": time.Millisecond, "heavy": 20 * time.Millisecond}
		s := NewScheduler(Limits{Total: 1, Alone: 1, Waiting: 100}, func(k string) Weight { return weights[k] })
		const span = 10 * time.Second
		used := map[string]*atomic.Int64{"long": {}, "short": {}, "heavy": {}}
		var wg sync.WaitGroup
		end := time.Now().Add(span)
		for owner, d := range lengths {
			for range 3 {
				wg.Go(func() {
					for work(t, s, owner, "job", d); time.Now().Before(end); work(t, s, owner, "job", d) {
						used[owner].Add(int64(d))
					}
				})
			}
		}
		wg.Wait()
		for owner, weight := range weights {
			got, want := time.Duration(used[owner].Load()), span/5*time.Duration(weight/Usual)
			if (got - want).Abs() > 2*lengths["long"] {
				t.Errorf("%s used %v, want about %v", owner, got, want)
			}
		}
	})
}

func TestSchedulerAlternatesAnOwnersKinds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := contended(16, usual)
		work(t, s, "a", "report", time.Second)
		work(t, s, "a", "extend", SlowAfter)
		var wg sync.WaitGroup
		defer wg.Wait()
		for range 20 {
			wg.Go(func() { work(t, s, "a", "report", time.Second) })
		}
		synctest.Wait()
		begin := time.Now()
		if work(t, s, "a", "extend", 0); time.Since(begin) > 2*time.Second {
			t.Errorf("waited %v behind 20 turns of another kind", time.Since(begin))
		}
	})
}

func TestSchedulerForgetsWaitersThatGiveUpAndIdleOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewScheduler(Limits{Total: 1, Alone: 1, Waiting: 4}, usual)
		held := s.Begin("a", "job", 0, nil)
		quit := make(chan struct{})
		for range 5 {
			go func() {
				if s.Begin("a", "job", time.Hour, quit) != nil {
					t.Error("got a turn that was not free")
				}
			}()
		}
		synctest.Wait()
		if got := s.Stats(); got.Waiting != 2 || got.Refused != 3 {
			t.Errorf("%+v, want half of the waiting room in use and the rest refused", got)
		}
		close(quit)
		synctest.Wait()
		held.End()
		if got, want := s.Stats(), (SemaphoreStats{Free: 1, Refused: 5}); got != want {
			t.Errorf("%+v, want %+v", got, want)
		}
		time.Sleep(2 * forgetAfter)
		if work(t, s, "b", "job", 0); len(s.owners) != 1 {
			t.Errorf("%d owners are remembered, want 1", len(s.owners))
		}
	})
}

func TestSeenDoesNotAllocate(t *testing.T) {
	s, now := NewScheduler(LimitsFor(16, 2), func([16]byte) Weight { return Usual }), time.Now()
	var owner [16]byte
	if n := testing.AllocsPerRun(100, func() { owner[0]++; s.Seen(owner, now) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
