package batch

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/internal/lanes"
	"github.com/queengate/queengate/internal/telemetry/tracing"
)

// slowRows is a database that takes 2 ms per call, on any number of cores. A call's key is its number modulo 1000.
type slowRows struct {
	t *testing.T

	mu             sync.Mutex
	locked         map[int]bool
	batches        [][]int
	running, atMax int
}

func (db *slowRows) run(ins []int, _ dbwork.LockWait) ([]int, error) {
	db.lock(ins, true)
	time.Sleep(time.Duration(len(ins)) * 2 * time.Millisecond)
	db.lock(ins, false)
	return ins, nil
}

func (db *slowRows) lock(ins []int, locked bool) {
	db.mu.Lock()
	defer db.mu.Unlock()
	for _, in := range ins {
		if locked && db.locked[in%1000] {
			db.t.Errorf("call %d runs beside another with its key", in)
		}
		db.locked[in%1000] = locked
	}
	if !locked {
		db.running--
		return
	}
	db.batches = append(db.batches, slices.Clone(ins))
	db.running++
	db.atMax = max(db.atMax, db.running)
}

func withLanes(t *testing.T, n int, parallel bool) (*Combiner[int, int, int], *slowRows) {
	db := &slowRows{t: t, locked: map[int]bool{}}
	return NewCombiner(Config[int, int, int]{
		Run: db.run, Keys: func(in int, each func(int)) { each(in % 1000) }, Cost: func(int) int64 { return 1 },
		Max: 64, Observe: func(int, time.Duration) {}, Lanes: n, Parallel: func(int) bool { return parallel },
	}, nil), db
}

func numbers(from, n int) []int {
	all := make([]int, n)
	for i := range all {
		all[i] = from + i
	}
	return all
}

func TestLanesFollowTheLoad(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		callers, lanes int
		parallel       bool
		want           int
	}{
		"many callers use every lane":  {512, 4, true, 4},
		"few callers open none":        {lanes.MinPartitions, 4, true, MaxInFlight},
		"calls on one row open none":   {512, 4, false, MaxInFlight},
		"a small pool has no lane yet": {512, 1, true, MaxInFlight},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				combiner, db := withLanes(t, c.lanes, c.parallel)
				var wg sync.WaitGroup
				for i := range c.callers {
					wg.Go(func() {
						for range 5 {
							if r := combiner.Do(tracing.Span{}, tenantA, i)[0]; r.Out != i || r.Err != nil {
								t.Errorf("%d: %v, %v", i, r.Out, r.Err)
							}
						}
					})
				}
				wg.Wait()
				if db.atMax > c.want || c.want > MaxInFlight && db.atMax < c.want {
					t.Errorf("%d batches ran at once, want %d", db.atMax, c.want)
				}
			})
		})
	}
}

func TestCallsOfOneKeyKeepTheirOrderAcrossLanes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, db := withLanes(t, 4, true)
		c.Do(tracing.Span{}, tenantA, slices.Concat(numbers(0, 300), numbers(1000, 300), numbers(2000, 300))...)
		rounds := map[int]int{}
		for _, in := range slices.Concat(db.batches...) {
			if in/1000 != rounds[in%1000] {
				t.Errorf("call %d ran after %d others of its key", in, rounds[in%1000])
			}
			rounds[in%1000]++
		}
		if db.atMax != 4 {
			t.Errorf("%d batches ran at once, want 4", db.atMax)
		}
	})
}

func TestATenantThatFillsAllLanesDelaysAnotherByOneBatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, db := withLanes(t, 4, true)
		var wg sync.WaitGroup
		do := func(tenant uuid.UUID, ins ...int) {
			wg.Go(func() { c.Do(tracing.Span{}, tenant, ins...) })
			synctest.Wait()
		}
		do(tenantA, numbers(0, 900)...)
		do(tenantB, 999)
		wg.Wait()
		// The four batches after the first four start at the same instant, in any order.
		if at := slices.IndexFunc(db.batches, func(b []int) bool { return slices.Contains(b, 999) }); at < 4 || at >= 8 {
			t.Errorf("the neighbour's call ran in batch %d of %d, want the first lane that became free", at, len(db.batches))
		}
	})
}
