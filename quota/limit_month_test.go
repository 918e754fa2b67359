package quota

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/meter"
	"github.com/queengate/queengate/wire"
)

// usageTest drives gateways that push to one cluster until its storage or monthly quota refuses.
type usageTest struct {
	t        *testing.T
	server   *redistest.Server // nil: the shared one
	world    *fleetWorld       // nil: one gateway, without a fleet
	limiters []*Limiter
	months   *fakeMonthStore
	cluster  *plans.Cluster
	now      time.Time
	random   *rand.Rand
	stored   int64 // messages that were let in and stored
}

func (o *usageTest) clock() time.Time { return o.now }

// join adds a gateway.
func (o *usageTest) join() *Limiter {
	o.t.Helper()
	options := []Option{WithMonthStore(o.months), WithClock(o.clock)}
	var g *Limiter
	if o.world == nil {
		g = NewLimiter(slog.New(slog.DiscardHandler), options...)
		g.epoch = start.Add(-time.Hour)
	} else {
		g = o.world.limiter(nil, options...)
	}
	o.limiters = append(o.limiters, g)
	return g
}

// eachUsageTest runs a test without Redis, and with exact and leased fleets of 1, 3 and 8 gateways, or of the given sizes.
func eachUsageTest(t *testing.T, private bool, plan func(*plans.Limits), test func(*testing.T, *usageTest), sizes ...int) {
	t.Helper()
	t.Parallel()
	fresh := func(t *testing.T) *usageTest {
		return &usageTest{t: t, months: newFakeMonthStore(), cluster: clusterWith(plan), now: start, random: rand.New(rand.NewPCG(3, 9))}
	}
	if len(sizes) == 0 {
		sizes = fleetSizes
		t.Run("alone", func(t *testing.T) {
			t.Parallel()
			o := fresh(t)
			o.join()
			test(t, o)
		})
	}
	for _, leases := range []bool{false, true} {
		for _, n := range sizes {
			t.Run(fmt.Sprintf("leases %v, %d gateways", leases, n), func(t *testing.T) {
				t.Parallel()
				o := fresh(t)
				at := redistest.Options
				if private {
					o.server = redistest.New(t)
					o.world = newFleetWorld(t, o.server.Options(), leases)
				} else {
					o.world = newFleetWorld(t, at(t), leases)
				}
				for range n {
					o.join()
				}
				for range 2 {
					o.beat()
				}
				test(t, o)
			})
		}
	}
}

func (o *usageTest) beat() {
	for _, g := range o.limiters {
		if g.fleet() != nil {
			g.fleet().beat(o.now)
		}
	}
}

func (o *usageTest) deliverRecalls() {
	if o.world != nil {
		for _, g := range o.limiters {
			heard(g)
		}
		o.world.deliverRecalls()
	}
}

// pass advances the clock and runs the gateways' background work.
func (o *usageTest) pass(d time.Duration) {
	o.t.Helper()
	for end := o.now.Add(d); o.now.Before(end); {
		o.now = o.now.Add(100 * time.Millisecond)
		whole := o.now.Sub(start)%time.Second == 0
		if whole {
			o.beat()
		}
		for _, g := range o.limiters {
			if g.fleet() != nil {
				g.fleet().tend(o.now)
				heard(g)
			}
			if whole {
				_ = g.SaveMonths(o.t.Context()) // a test that minds looks at what was saved
			}
		}
	}
}

// offer pushes n messages of size bytes each through one gateway, and reports whether they were admitted and stored.
func (o *usageTest) offer(g *Limiter, n int, size int64) bool {
	o.t.Helper()
	_ = g.EnsureLoaded(o.t.Context(), o.cluster) // a test of an outage goes on, as a gateway does
	req := &Request{Cost: wire.CostMessages, Messages: n, PayloadBytes: int64(n) * size, LargestItem: size}
	a, _, err := g.Admit(o.cluster, req, o.now)
	if err != nil {
		shareUsed := len(o.limiters) > 1 && !g.fleet().decides() && err.Code == wire.RateLimited
		if err.Code != wire.QuotaExceeded && err.Code != wire.StorageQuotaExceeded && !shareUsed {
			o.t.Fatalf("refused with %v", err)
		}
		return false
	}
	g.Settle(a, Outcome{Stored: true, StoredBytes: req.PayloadBytes}, o.now)
	o.stored += int64(n)
	return true
}

// storm pushes from random gateways, at about 500 pushes a second, until tries pushes in a row are refused.
func (o *usageTest) storm(tries, most int) {
	o.t.Helper()
	for n, refused := 0, 0; refused < tries; n++ {
		if n%50 == 49 {
			o.pass(100 * time.Millisecond)
		}
		if o.offer(o.limiters[o.random.IntN(len(o.limiters))], 1+o.random.IntN(most), 10) {
			refused = 0
		} else {
			refused++
		}
		if n > 200_000 {
			o.t.Fatal("the storm does not end")
		}
	}
}

// drain uses up what is left, message by message, from every gateway.
func (o *usageTest) drain() {
	o.t.Helper()
	o.pass(time.Second) // what others have taken ahead comes back
	for _, g := range o.limiters {
		for o.offer(g, 1, 10) {
			if o.stored > 1_000_000 {
				o.t.Fatal("the month does not end")
			}
		}
	}
}

func allowance(most int64) func(*plans.Limits) {
	return func(l *plans.Limits) { l.MonthlyMessages = &most }
}

func monthOf(now time.Time) meter.Month {
	m, _, _ := meter.MonthOf(now, nil)
	return m
}

// The fleet stores exactly the monthly quota: no message more, and none fewer.
func TestMonthlyQuotaIsSharedByTheFleet(t *testing.T) {
	eachUsageTest(t, false, allowance(3000), func(t *testing.T, o *usageTest) {
		o.storm(20, 7)
		if o.stored > 3000 || o.stored < 2900 {
			t.Fatalf("%d messages were stored in a storm, want 2900..3000", o.stored)
		}
		o.drain()
		if o.stored != 3000 {
			t.Fatalf("%d messages were stored, want 3000", o.stored)
		}
		for i, g := range o.limiters {
			err := refused(t, g, o.cluster, push(1), o.now, wire.QuotaExceeded, plans.LimitMonth)
			if err.Limit.Used != 3000 || err.Limit.ResetSeconds <= 0 {
				t.Errorf("gateway %d says %+v", i, err.Limit)
			}
		}
		o.pass(time.Second)
		if saved := o.months.total(o.cluster.ID, monthOf(o.now)); saved != 3000 {
			t.Errorf("%d messages were saved, want 3000", saved)
		}
	})
}

// While one request reloads monthly usage that Redis has lost, the others wait instead of using the last known total.
func TestConcurrentPushesWaitForLostMonthlyUsage(t *testing.T) {
	eachUsageTest(t, true, allowance(3000), func(t *testing.T, o *usageTest) {
		g := o.limiters[1]
		o.offer(g, 1, 10)
		o.pass(time.Second) // it has told all, and hears of nothing from now on
		o.offer(o.limiters[0], 2998, 10)
		o.pass(2 * time.Second)
		o.server.Do("FLUSHALL")
		held := make(chan struct{})
		o.months.set(func(f *fakeMonthStore) { f.held = held })
		var crowd sync.WaitGroup
		var letIn atomic.Int64
		const size = 8
		decided := func() float64 { return value(t, g.fleet().stats.redis) }
		before := decided()
		for range size {
			crowd.Go(func() {
				if a, _, _ := g.Admit(o.cluster, push(2), o.now); a != nil {
					letIn.Add(1)
				}
			})
		}
		for decided() < before+size && letIn.Load() == 0 { // each has heard of the loss
			runtime.Gosched()
		}
		close(held)
		crowd.Wait()
		if n := letIn.Load(); n > 0 {
			t.Errorf("%d requests of 2 messages were let in where 1 was left", n)
		}
	}, 3)
}

// A gateway that has evicted the cluster, and a new gateway, continue from the saved usage.
func TestMonthlyUsageSurvivesARestart(t *testing.T) {
	eachUsageTest(t, false, allowance(100), func(t *testing.T, o *usageTest) {
		for range 60 {
			o.offer(o.limiters[0], 1, 10)
		}
		o.pass(time.Second)
		o.limiters = nil
		o.join()
		o.drain()
		if o.stored != 100 {
			t.Errorf("%d messages were stored, want 100", o.stored)
		}
	})
}

// The control database keeps the usage of dead gateways when Redis loses it too.
func TestMonthlyUsageSurvivesLossOfGatewaysAndRedis(t *testing.T) {
	eachUsageTest(t, true, allowance(100), func(t *testing.T, o *usageTest) {
		for _, g := range o.limiters {
			o.offer(g, 20, 10)
		}
		o.pass(time.Second)
		o.limiters = o.limiters[1:]
		o.server.Do("FLUSHALL")
		o.join()
		o.pass(2 * time.Second)
		o.drain()
		if o.stored != 100 {
			t.Errorf("%d messages were stored, want 100", o.stored)
		}
	}, 1, 3)
}

// The quota holds during an outage of the control database, and usage is neither lost nor counted twice.
func TestMonthlyUsageIsCountedDuringADatabaseOutage(t *testing.T) {
	eachUsageTest(t, false, allowance(300), func(t *testing.T, o *usageTest) {
		o.offer(o.limiters[0], 50, 10)
		o.pass(time.Second)
		o.months.set(func(f *fakeMonthStore) { f.loseReplies = true })
		o.offer(o.limiters[0], 50, 10)
		o.pass(2 * time.Second)
		o.months.set(func(f *fakeMonthStore) { f.down, f.loseReplies = true, false })
		o.join() // it cannot ask the database
		for _, g := range o.limiters {
			o.offer(g, 10, 10)
		}
		for second := range 10 {
			o.months.set(func(f *fakeMonthStore) { f.down = second < 2 })
			for _, g := range o.limiters {
				if !o.offer(g, 1, 10) {
					t.Fatalf("a push was refused in second %d", second)
				}
			}
			o.pass(time.Second)
		}
		if saved := o.months.total(o.cluster.ID, monthOf(o.now)); saved != o.stored {
			t.Fatalf("%d messages were saved, want %d", saved, o.stored)
		}
		if o.world == nil {
			o.limiters = o.limiters[1:] // two without a fleet do not share; the new one knows of the other by now
			o.limiters[0].Forget(o.cluster.ID)
		}
		o.drain()
		if o.stored != 300 {
			t.Errorf("%d messages were stored, want 300", o.stored)
		}
	}, 1, 3)
}

// In degraded mode each gateway may use its share of the remaining quota, which it reads from the database every second.
func TestMonthlyQuotaIsSplitInDegradedMode(t *testing.T) {
	eachUsageTest(t, true, allowance(3000), func(t *testing.T, o *usageTest) {
		for range 600 {
			o.offer(o.limiters[o.random.IntN(len(o.limiters))], 1, 10)
		}
		o.pass(time.Second)
		for _, g := range o.limiters {
			o.offer(g, 1, 10)
		}
		o.pass(time.Second)
		o.server.Kill()
		g := o.limiters[0]
		before := o.stored
		for o.offer(g, 1, 10) { // a second has not passed
		}
		if part, left := o.stored-before, 3000-before; part > left/int64(len(o.limiters))+1 {
			t.Errorf("one of %d gateways used %d of %d that were left", len(o.limiters), part, left)
		}
		for range 60 {
			o.pass(time.Second)
			for _, g := range o.limiters {
				for range 300 {
					o.offer(g, 1, 10)
				}
			}
		}
		// Between two savings the gateways do not see each other: each uses some of its part of what is left, which is less
		// and less, and at the end a request each.
		if most := 3000 + int64(len(o.limiters)) - 1; o.stored > most || o.stored < 2900 {
			t.Errorf("%d messages were stored, want 2900..%d", o.stored, most)
		}
	}, 1, 3)
}

// The month ends in the tenant's time zone, on all gateways at once. A request counts in the month of its admission.
func TestMonthFollowsTheTenantsTimeZone(t *testing.T) {
	plan := func(l *plans.Limits) { l.MonthlyMessages, l.Zone = new(int64(10)), "America/New_York" }
	eachUsageTest(t, false, plan, func(t *testing.T, o *usageTest) {
		g, last := o.limiters[0], o.limiters[len(o.limiters)-1]
		o.now = time.Date(2025, 4, 1, 3, 59, 30, 0, time.UTC) // April in UTC, March in New York, which has summer time by now
		o.offer(g, 9, 10)
		_ = g.EnsureLoaded(t.Context(), o.cluster)
		late := admit(t, g, o.cluster, push(1), o.now)
		o.pass(time.Second)
		err := refused(t, last, o.cluster, push(1), o.now, wire.QuotaExceeded, plans.LimitMonth)
		if err.Limit.ResetSeconds != 29 {
			t.Errorf("it resets in %v s, want 29", err.Limit.ResetSeconds)
		}
		o.pass(29 * time.Second)
		for range 10 {
			if !o.offer(last, 1, 10) {
				t.Fatal("the new month was refused")
			}
		}
		g.Settle(late, Outcome{Stored: true, StoredBytes: 10}, o.now)
		refused(t, g, o.cluster, push(1), o.now, wire.QuotaExceeded, plans.LimitMonth)
		o.pass(2 * time.Second)
		march, _, _ := meter.MonthOf(time.Date(2025, 3, 10, 0, 0, 0, 0, time.UTC), nil)
		if got := [2]int64{o.months.total(o.cluster.ID, march), o.months.total(o.cluster.ID, march+1)}; got != [2]int64{10, 10} {
			t.Errorf("March and April have %v, want 10 each", got)
		}
	})
}

// A change of time zone keeps the usage of the month.
func TestTimeZoneChangesWithinAMonth(t *testing.T) {
	eachUsageTest(t, false, allowance(10), func(t *testing.T, o *usageTest) {
		o.offer(o.limiters[0], 10, 10)
		const zone = plans.Zone("Asia/Tokyo")
		o.cluster = edited(o.cluster, func(l *plans.Limits) { l.MonthlyMessages, l.Zone = new(int64(10)), zone })
		err := refused(t, o.limiters[0], o.cluster, push(1), o.now, wire.QuotaExceeded, plans.LimitMonth)
		if want := time.Date(2025, 4, 1, 0, 0, 0, 0, zone.Location()).Sub(o.now).Seconds(); err.Limit.ResetSeconds != want {
			t.Errorf("it resets in %v s, want %v", err.Limit.ResetSeconds, want)
		}
	}, 1, 3)
}

// The fleet raises each warning once a month, even after a database outage or when one push passes several thresholds.
func TestMonthlyWarningIsRaisedOncePerFleet(t *testing.T) {
	eachUsageTest(t, false, allowance(100), func(t *testing.T, o *usageTest) {
		said := func() (percents []int) {
			o.pass(time.Second)
			o.months.set(func(f *fakeMonthStore) {
				for _, w := range f.told {
					percents = append(percents, w.Percent)
				}
			})
			return percents
		}
		want := func(what string, percents ...int) {
			t.Helper()
			if got := said(); fmt.Sprint(got) != fmt.Sprint(percents) {
				t.Fatalf("%s: warned of %v, want %v", what, got, percents)
			}
		}
		g, last := o.limiters[0], o.limiters[len(o.limiters)-1]
		o.offer(g, 79, 10)
		want("79 of 100")
		o.offer(last, 1, 10)
		want("80 of 100", 80)
		o.offer(g, 5, 10)
		want("85 of 100", 80)
		o.months.set(func(f *fakeMonthStore) { f.down = true })
		o.offer(g, 15, 10)
		want("the database is down", 80)
		o.months.set(func(f *fakeMonthStore) { f.down = false })
		want("100 of 100", 80, 90, 100)
		for _, g := range o.limiters {
			o.offer(g, 1, 10)
		}
		want("refused", 80, 90, 100)
		o.now = time.Date(2025, 4, 1, 0, 0, 0, 0, time.UTC)
		o.offer(last, 95, 10)
		want("the next month", 80, 90, 100, 80, 90)
	})
}

// With the basis push+delivery first deliveries count too. They are never refused.
func TestMonthlyQuotaMayCountDeliveries(t *testing.T) {
	plan := func(l *plans.Limits) { l.MonthlyMessages, l.Basis = new(int64(10)), plans.CountDeliveries }
	eachUsageTest(t, false, plan, func(t *testing.T, o *usageTest) {
		g, last := o.limiters[0], o.limiters[len(o.limiters)-1]
		o.offer(g, 4, 10)
		last.Settle(admit(t, last, o.cluster, pop(), o.now), Outcome{Delivered: 4}, o.now)
		o.pass(2 * time.Second)
		refused(t, g, o.cluster, push(3), o.now, wire.QuotaExceeded, plans.LimitMonth)
		last.Settle(admit(t, last, o.cluster, pop(), o.now), Outcome{Delivered: 100}, o.now)
		o.pass(time.Second)
		refused(t, g, o.cluster, push(1), o.now, wire.QuotaExceeded, plans.LimitMonth)
		admit(t, g, o.cluster, pop(), o.now)
		if saved := o.months.total(o.cluster.ID, monthOf(o.now)); saved != 108 {
			t.Errorf("%d were saved, want 108", saved)
		}
	})
}

// A gateway that is killed loses for the database what it counted within the last second; for the fleet nothing that it told.
func TestAKilledGatewayLosesASecond(t *testing.T) {
	eachUsageTest(t, false, allowance(100), func(t *testing.T, o *usageTest) {
		dead := o.limiters[0]
		o.offer(dead, 40, 10)
		o.pass(time.Second)
		o.offer(dead, 20, 10)
		o.now = o.now.Add(reportAfter)
		dead.fleet().tend(o.now)
		heard(dead)
		o.limiters = o.limiters[1:]
		o.pass(2 * time.Minute) // what it held is nobody's
		o.drain()
		o.pass(time.Second)
		if o.stored != 100 {
			t.Errorf("%d messages were stored, want 100", o.stored)
		}
		if saved := o.months.total(o.cluster.ID, monthOf(o.now)); saved != 80 {
			t.Errorf("%d messages were saved, want all but the 20 of its last second", saved)
		}
	}, 3)
}
