package batch

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/internal/testkit/hangups"
	"github.com/queengate/queengate/wire"
)

var (
	tenantA = uuid.MustParse("00000000-0000-0000-0000-00000000000a")
	tenantB = uuid.MustParse("00000000-0000-0000-0000-00000000000b")
)

// echo is a combiner of numbers that doubles them in one millisecond per bundle, unless run is replaced.
func echo(run func([]int) ([]int, error)) (*Combiner[int, int, int], func() [][]int) {
	var mu sync.Mutex
	var bundles [][]int
	if run == nil {
		run = func([]int) ([]int, error) { return nil, nil }
	}
	c := NewCombiner(Config[int, int, int]{
		Run: func(ins []int, _ dbwork.LockWait) ([]int, error) {
			mu.Lock()
			bundles = append(bundles, slices.Clone(ins))
			mu.Unlock()
			if outs, err := run(ins); outs != nil || err != nil {
				return outs, err
			}
			time.Sleep(time.Millisecond)
			outs := make([]int, len(ins))
			for i, in := range ins {
				outs[i] = 2 * in
			}
			return outs, nil
		},
		Keys: func(in int, each func(int)) { each(in % 100) },
		Cost: func(int) int64 { return callQuantum }, // one call per turn
		Max:  4, Observe: func(int, time.Duration) {},
	}, nil)
	return c, func() [][]int {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(bundles)
	}
}

func TestALoneCallGoesAtOnceAndOthersShareTheNextBundle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, bundles := echo(nil)
		var wg sync.WaitGroup
		for i := range 6 {
			wg.Go(func() {
				if r := c.Do(tracing.Span{}, tenantA, i)[0]; r.Out != 2*i || r.Err != nil {
					t.Errorf("%d: %v, %v", i, r.Out, r.Err)
				}
			})
			synctest.Wait()
		}
		wg.Wait()
		if got := fmt.Sprint(bundles()); got != "[[0] [1 2 3 4] [5]]" {
			t.Errorf("bundles %s", got)
		}
	})
}

func TestCallsThatShareAKeyKeepTheirOrderInBundlesOfTheirOwn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, bundles := echo(nil)
		for i, r := range c.Do(tracing.Span{}, tenantA, 1, 101, 2, 201) {
			if want := []int{2, 202, 4, 402}[i]; r.Out != want {
				t.Errorf("%d: %d, want %d", i, r.Out, want)
			}
		}
		if got := fmt.Sprint(bundles()); got != "[[1 2] [101] [201]]" {
			t.Errorf("bundles %s", got)
		}
	})
}

func TestAQuietTenantsBatchDoesNotTakeAllOfABusyTenantsCalls(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		busy, quiet int
		want        string
	}{
		{90, 1, "[1 16 75]"},
		{90, 0, "[1 90]"},  // a tenant alone
		{25, 1, "[1 26]"},  // too few are left to matter
		{45, 45, "[1 90]"}, // both are busy
	} {
		synctest.Test(t, func(t *testing.T) {
			combiner, bundles := echo(nil)
			combiner.Max = 128
			var wg sync.WaitGroup
			next := 0
			for i, n := range []int{1, c.busy, c.quiet} {
				ins := make([]int, n)
				for j := range ins {
					ins[j], next = next, next+1
				}
				wg.Go(func() { combiner.Do(tracing.Span{}, []uuid.UUID{tenantA, tenantA, tenantB}[i], ins...) })
				synctest.Wait()
			}
			wg.Wait()
			var sizes []int
			for _, b := range bundles() {
				sizes = append(sizes, len(b))
			}
			if got := fmt.Sprint(sizes); got != c.want {
				t.Errorf("%d and %d calls: batches of %s, want %s", c.busy, c.quiet, got, c.want)
			}
		})
	}
}

func TestASlowBundleIsJoinedByASecondAndNoThird(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		block := make(chan struct{})
		c, bundles := echo(func([]int) ([]int, error) { <-block; return nil, nil })
		var wg sync.WaitGroup
		for i := range 3 {
			wg.Go(func() { c.Do(tracing.Span{}, tenantA, i) })
			time.Sleep(time.Second)
		}
		if n := len(bundles()); n != 2 {
			t.Errorf("%d bundles in flight, want 2", n)
		}
		close(block)
		wg.Wait()
		if n := len(bundles()); n != 3 {
			t.Errorf("%d bundles in all, want 3", n)
		}
	})
}

func TestOnlyTheCulpritFails(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		err  error
		fail int
	}{
		"a fault of one call":         {&wire.Error{Code: wire.Internal, Outcome: wire.OutcomeNone}, 1},
		"an unknown outcome":          {&wire.Error{Code: wire.Internal, Outcome: wire.OutcomeUnknown}, 4},
		"the database is unavailable": {&wire.Error{Code: wire.DatabaseUnavailable}, 4},
		"an error without a word":     {errors.New("broken"), 4},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, _ := echo(func(ins []int) ([]int, error) {
				for _, in := range ins {
					if in == 3 {
						return nil, c.err
					}
				}
				return nil, nil
			})
			failed := 0
			for _, r := range b.Do(tracing.Span{}, tenantA, 1, 2, 3, 4) {
				if r.Err != nil {
					failed++
				} else if r.Out != 2*r.In {
					t.Errorf("%d: %d", r.In, r.Out)
				}
			}
			if failed != c.fail {
				t.Errorf("%d calls failed, want %d", failed, c.fail)
			}
		})
	}
}

func TestAPanicInABundleReachesEveryCallAndNoOther(t *testing.T) {
	t.Parallel()
	first := true
	c, _ := echo(func([]int) ([]int, error) {
		if first {
			first = false
			panic("broken")
		}
		return nil, nil
	})
	for _, r := range c.Do(tracing.Span{}, tenantA, 1, 2) {
		if r.Err == nil {
			t.Error("a call of a bundle that panicked has no error")
		}
	}
	if r := c.Do(tracing.Span{}, tenantA, 1)[0]; r.Err != nil {
		t.Errorf("the combiner is stuck: %v", r.Err)
	}
}

// TestAFloodOfOneTenantLeavesTheOthersTheirTurns: however many calls of one wait, a call of another is in the next
// bundle but one.
func TestAFloodOfOneTenantLeavesTheOthersTheirTurns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, bundles := echo(nil)
		var wg sync.WaitGroup
		for i := range 50 {
			wg.Go(func() { c.Do(tracing.Span{}, tenantA, i) })
			synctest.Wait()
		}
		for i := range 4 {
			wg.Go(func() { c.Do(tracing.Span{}, tenantB, 90+i) })
			synctest.Wait()
		}
		wg.Wait()
		if got := fmt.Sprint(bundles()[:4]); got != "[[0] [90 1 91 2] [92 3 93 4] [5 6 7 8]]" {
			t.Errorf("bundles %s", got)
		}
		if s := c.Backlog(); s.Pending != 0 || s.Tenants != 0 || c.Waiting() != 0 || len(c.last) != 0 {
			t.Errorf("at rest: %+v, %d wait, %d keys", s, c.Waiting(), len(c.last))
		}
	})
}

func TestCallsOfOneKeyOvertakeNobodyOfIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, bundles := echo(nil)
		var wg sync.WaitGroup
		for _, in := range []int{7, 1, 101, 2, 201, 102, 301} {
			wg.Go(func() { c.Do(tracing.Span{}, tenantA, in) })
			synctest.Wait()
		}
		wg.Wait()
		if got := fmt.Sprint(bundles()); got != "[[7] [1 2] [101 102] [201] [301]]" {
			t.Errorf("bundles %s", got)
		}
	})
}

func TestATenantWithItsShareOfCallsIsRefusedAndItsNeighbourIsNot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		block := make(chan struct{})
		c, _ := echo(func([]int) ([]int, error) { <-block; return nil, nil })
		c.budget = fair.NewBudget[uuid.UUID](9)
		var wg sync.WaitGroup
		for i := range 4 {
			wg.Go(func() { c.Do(tracing.Span{}, tenantA, i) })
			synctest.Wait()
		}
		for _, r := range c.Do(tracing.Span{}, tenantA, 4, 5) {
			var e *wire.Error
			if !errors.As(r.Err, &e) || e.Code != wire.BrokerOverloaded || e.RetryAfter <= 0 || e.Outcome != wire.OutcomeNone {
				t.Errorf("beyond the share: %v", r.Err)
			}
		}
		wg.Go(func() {
			for _, r := range c.Do(tracing.Span{}, tenantB, 6, 7) {
				if r.Err != nil {
					t.Errorf("a neighbour: %v", r.Err)
				}
			}
		})
		synctest.Wait()
		if s := c.Backlog(); s.Pending != 6 || s.Tenants != 2 || s.Refused != 1 {
			t.Errorf("backlog %+v", s)
		}
		close(block)
		wg.Wait()
		if s := c.Backlog(); s.Pending != 0 || s.Tenants != 0 {
			t.Errorf("at rest: %+v", s)
		}
	})
}

// TestABundleIsSharedByTheWeightsOfTheTenants: one of three times the weight has three of four calls, while both wait.
func TestABundleIsSharedByTheWeightsOfTheTenants(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, bundles := echo(nil)
		weights := fair.Weights[uuid.UUID]{}
		weights.Set(tenantB, 3*fair.Usual)
		c.ready = fair.New(callQuantum, func(p *Call[int, int]) int64 { return c.Cost(p.In) }, weights.Of)
		var wg sync.WaitGroup
		wg.Go(func() { c.Do(tracing.Span{}, tenantA, 99) })
		synctest.Wait()
		for i := range 9 {
			wg.Go(func() { c.Do(tracing.Span{}, tenantA, i) })
			wg.Go(func() { c.Do(tracing.Span{}, tenantB, 50+i) })
			synctest.Wait()
		}
		wg.Wait()
		for _, b := range bundles()[1:4] {
			heavy := 0
			for _, in := range b {
				if in >= 50 {
					heavy++
				}
			}
			if len(b) != 4 || heavy != 3 {
				t.Errorf("a bundle has %d calls of the heavier tenant: %v", heavy, b)
			}
		}
	})
}

func TestTheCallOfAClientThatHasGoneIsLeftOut(t *testing.T) {
	t.Parallel()
	gone := hangups.Gone()
	synctest.Test(t, func(t *testing.T) {
		c, bundles := echo(nil)
		var wg sync.WaitGroup
		for _, in := range []int{0, 1, 2, 102} { // 102 has the key of 2
			wg.Go(func() {
				if in != 2 {
					if r := c.Do(tracing.Span{}, tenantA, in)[0]; r.Out != 2*in || r.Err != nil {
						t.Errorf("%d: %v, %v", in, r.Out, r.Err)
					}
				} else if r := c.DoFor(gone, tracing.Span{}, tenantA, in)[0]; !errors.Is(r.Err, netconn.ErrWithdrawn) {
					t.Errorf("the abandoned call: %v, %v", r.Out, r.Err)
				}
			})
			synctest.Wait()
		}
		wg.Wait()
		if got := fmt.Sprint(bundles()); got != "[[0] [1] [102]]" {
			t.Errorf("bundles %s", got)
		}
	})
}
