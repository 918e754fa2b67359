package quota

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/decide"
	"github.com/queengate/queengate/quota/internal/limit"
	"github.com/queengate/queengate/wire"
)

// leaseTest is gateways with long leases, on a clock that the test advances.
type leaseTest struct {
	t        *testing.T
	world    *fleetWorld
	gateways []*Limiter
	killed   *Limiter
	cluster  *plans.Cluster
	now      time.Time
	random   *rand.Rand
}

func newLeaseTest(t *testing.T, gateways int, seed uint64, plan func(*plans.Limits)) *leaseTest {
	l := &leaseTest{
		t: t, world: newFleetWorld(t, redistest.Options(t), true), cluster: clusterWith(plan), now: start,
		random: rand.New(rand.NewPCG(seed, 139)),
	}
	months := newFakeMonthStore()
	for range gateways {
		l.gateways = append(l.gateways, l.world.limiter(nil, WithMonthStore(months), WithClock(func() time.Time { return l.now })))
	}
	l.beat()
	l.beat()
	l.gateways[0].Measured(l.cluster, Usage{ComputedAt: start})
	heard(l.gateways[0])
	return l
}

// free is the built-in plan's rates, slots and storage.
func free(l *plans.Limits) {
	limits(requestRate(60, 120), messageRate(20, 100), retained(1<<30), pollLimit(50))(l)
}

func pollLimit(slots int64) func(*plans.Limits) {
	return func(l *plans.Limits) { l.MaxParkedPops = &slots }
}

func (l *leaseTest) each(do func(*Limiter)) {
	for _, g := range l.gateways {
		if g != l.killed {
			do(g)
			heard(g)
		}
	}
}

func (l *leaseTest) beat() { l.each(func(g *Limiter) { g.fleet().beat(l.now) }) }

// pass advances the clock, and runs the gateways' background work.
func (l *leaseTest) pass(d time.Duration) {
	l.world.deliverRecalls()
	for end := l.now.Add(d); l.now.Before(end); {
		second := l.now.Unix()
		if l.now = l.now.Add(min(end.Sub(l.now), 4*tendEvery)); l.now.Unix() != second {
			l.beat()
		}
		l.each(func(g *Limiter) { g.fleet().tend(l.now) })
	}
}

func (l *leaseTest) any() *Limiter { return l.gateways[l.random.IntN(len(l.gateways))] }

// send admits a request if it can, and settles it unless it is a long poll.
func (l *leaseTest) send(g *Limiter, req *Request, o Outcome) (*Admission, *wire.Error) {
	defer heard(g)
	if err := g.EnsureLoaded(l.t.Context(), l.cluster); err != nil {
		l.t.Fatal(err)
	}
	if _, err := g.CheckRequestRate(l.cluster, req.Key, req.Cost, l.now); err != nil {
		return nil, err
	}
	a, _, err := g.Admit(l.cluster, req, l.now)
	if err == nil && !req.Wait {
		o.StoredBytes = req.PayloadBytes
		g.Settle(a, o, l.now)
	}
	return a, err
}

func (l *leaseTest) mustSend(g *Limiter, req *Request) *Admission {
	l.t.Helper()
	a, err := l.send(g, req, stored)
	if err != nil {
		l.t.Fatalf("after %v: %v", l.now.Sub(start), err)
	}
	return a
}

// lease pushes n messages through a gateway, one at a time, and checks that the last came from a lease.
func (l *leaseTest) lease(g *Limiter, n int) {
	l.t.Helper()
	var a *Admission
	for range n {
		a = l.mustSend(g, push(1))
	}
	if !a.leased {
		l.t.Fatal("the gateway has no lease")
	}
}

// total returns the sum of a counter over the gateways.
func (l *leaseTest) total(count func(*fleet) float64) (sum float64) {
	for _, g := range l.gateways {
		sum += count(g.fleet())
	}
	return sum
}

func (l *leaseTest) leased() float64 {
	return l.total(func(f *fleet) float64 { return value(l.t, f.stats.leased) })
}

func (l *leaseTest) waited() float64 {
	return l.total(func(f *fleet) float64 { return value(l.t, f.stats.redis) })
}

func (l *leaseTest) roundTrips() float64 {
	return l.total(func(f *fleet) float64 { return value(l.t, f.stats.trips.WithLabelValues("ok")) })
}

// eachLeaseSeed runs a property for fleets of two and three gateways. Raise leaseSeeds to search further.
func eachLeaseSeed(t *testing.T, plan func(*plans.Limits), property func(*testing.T, *leaseTest)) {
	const leaseSeeds = 4
	testkit.SkipIfShort(t)
	t.Parallel()
	for seed := range uint64(leaseSeeds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			l := newLeaseTest(t, 2+int(seed%2), seed, plan)
			property(t, l)
			if l.leased() < 50 {
				t.Errorf("only %v requests were decided from leases", l.leased())
			}
		})
	}
}

// Light use, which takes leases, alternates with batches of about what a single bucket would hold.
func TestLeasesKeepARateExactInBothDirections(t *testing.T) {
	const rate, burst = 20, 100
	const lateRefill = 2 * rate * float64(limit.TimelineTick) / float64(time.Second)
	for name, key := range map[string]*plans.Key{"cluster": nil, "key": keyWith(keyMessages(rate, burst))} {
		plan := messageRate(rate, burst)
		if key != nil {
			plan = messageRate(1000, 2000)
		}
		t.Run(name, func(t *testing.T) {
			eachLeaseSeed(t, plan, func(t *testing.T, l *leaseTest) {
				bucket := newReferee(rate, burst)
				offer := func(n int) {
					bucket.pass(l.now)
					_, err := l.send(l.any(), by(key, push(n)), stored)
					missing := float64(n) - bucket.level
					switch {
					case err == nil && missing > 1e-6:
						t.Fatalf("after %v, %d messages were admitted at a level of %.3f", l.now.Sub(start), n, bucket.level)
					case err == nil:
						bucket.admit(l.now, n)
					case missing < -lateRefill:
						t.Fatalf("after %v, %d messages were refused at a level of %.3f", l.now.Sub(start), n, bucket.level)
					case err.RetryAfter.Seconds() < missing/rate-1:
						t.Fatalf("told to wait %v for %.3f tokens", err.RetryAfter, missing)
					}
				}
				for range 8 {
					pause := 100 + l.random.IntN(500)
					for range 20 + l.random.IntN(40) {
						l.pass(time.Duration(l.random.IntN(pause)) * time.Millisecond)
						offer(1 + l.random.IntN(3))
					}
					l.pass(time.Duration(l.random.IntN(1500)) * time.Millisecond)
					bucket.pass(l.now)
					offer(min(burst, int(bucket.level)+1))
					offer(max(1, int(bucket.level-lateRefill)))
					l.pass(4 * time.Second)
				}
			})
		})
	}
}

func TestLeasesKeepPollSlotsExactInBothDirections(t *testing.T) {
	const slots = 30
	eachLeaseSeed(t, pollLimit(slots), func(t *testing.T, l *leaseTest) {
		type poll struct {
			gateway   *Limiter
			admission *Admission
		}
		var parked []poll
		for step := range 600 {
			l.pass(time.Duration(l.random.IntN(200)) * time.Millisecond)
			target := []int{5, slots + 1, 12}[step/100%3]
			for len(parked) > 0 && (len(parked) >= target || l.random.IntN(4) == 0) {
				i := l.random.IntN(len(parked))
				parked[i].gateway.Settle(parked[i].admission, Outcome{}, l.now)
				heard(parked[i].gateway)
				parked = append(parked[:i], parked[i+1:]...)
			}
			g := l.any()
			a, err := l.send(g, waitingPop(l.now.Add(time.Hour)), Outcome{})
			if (err == nil) != (len(parked) < slots) {
				t.Fatalf("step %d, beside %d parked polls: %v", step, len(parked), err)
			}
			if err == nil {
				parked = append(parked, poll{g, a})
			}
		}
	})
}

// Small pushes take leases. Then one push takes nearly all that is left, and small ones the rest.
func TestLeasesKeepStorageAndTheMonthExactInBothDirections(t *testing.T) {
	const quota = 1_000_000
	for name, plan := range map[string]func(*plans.Limits){"storage": retained(quota), "month": allowance(quota)} {
		t.Run(name, func(t *testing.T) {
			eachLeaseSeed(t, plan, func(t *testing.T, l *leaseTest) {
				used := 0
				offer := func(n int) {
					fits := used+n <= quota || name == "storage" && used < quota // the push that crosses that limit passes
					req := &Request{Cost: wire.CostMessages, Messages: n, PayloadBytes: int64(n)}
					if _, err := l.send(l.any(), req, stored); (err == nil) != fits {
						t.Fatalf("a push of %d after %d: %v", n, used, err)
					} else if fits {
						used += n
					}
					l.pass(time.Duration(l.random.IntN(200)) * time.Millisecond)
				}
				for range 150 {
					offer(1 + l.random.IntN(20))
				}
				offer(quota - used - 200)
				for range 60 {
					offer(1 + l.random.IntN(20))
				}
			})
		})
	}
}

func TestAFullBurstPassesSoonAfterLightUseOfAnotherGateway(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, free)
	l.lease(l.gateways[0], 20)
	l.pass(1100 * time.Millisecond) // the 20 tokens take a second
	l.mustSend(l.gateways[1], push(100))
	_ = refused(t, l.gateways[0], l.cluster, push(1), l.now, wire.RateLimited, plans.LimitMessages)
}

// Either gateway alone would have regained its tokens by then.
func TestTheRefillPaysForLeasedTokensOnlyOnce(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, free)
	l.lease(l.gateways[0], 20)
	l.lease(l.gateways[1], 20)
	l.pass(1500 * time.Millisecond)
	_ = refused(t, l.gateways[1], l.cluster, push(91), l.now, wire.RateLimited, plans.LimitMessages)
	l.mustSend(l.gateways[0], push(89))
}

// A job is a push, a long poll that gets it, and an ack.
func TestFewRequestsOfAnActiveClusterReachRedis(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for name, test := range map[string]struct {
		jobsPerSecond float64
		key           *plans.Key
	}{
		"five requests a second":    {5.0 / 3, nil},
		"half of the message rate":  {4.9, nil},
		"half of a key's low rates": {5.0 / 3, keyWith(keyRequests(11, 22), keyMessages(10, 20))},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const jobs = 200
			l := newLeaseTest(t, 2, 0, free)
			var waited, roundTrips float64
			for job := -20; job < jobs; job++ {
				if job == 0 {
					waited, roundTrips = l.waited(), l.roundTrips()
				}
				worker := l.any()
				poll := l.mustSend(worker, by(test.key, waitingPop(l.now.Add(time.Minute))))
				l.pass(time.Duration(float64(time.Second) / test.jobsPerSecond))
				l.mustSend(l.any(), by(test.key, &Request{Cost: wire.CostMessages, Messages: 1, PayloadBytes: 1000}))
				worker.Settle(poll, delivered(1), l.now)
				l.mustSend(l.any(), by(test.key, &Request{Cost: wire.CostSettle}))
			}
			waited, roundTrips = (l.waited()-waited)/(3*jobs), (l.roundTrips()-roundTrips)/(3*jobs)
			const measurements = 0.2 / 5 // of storage, per request
			if waited > 0.02 || roundTrips+measurements > 0.15 {
				t.Errorf("%.1f%% of the requests waited for Redis, and each took %.3f calls", 100*waited, roundTrips)
			}
			t.Logf("waited %.3f, calls %.3f", waited, roundTrips)
		})
	}
}

func TestAnAlmostIdleClusterTakesNoLease(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, free)
	before := l.roundTrips()
	for range 3 {
		l.mustSend(l.gateways[0], bytesOf(100))
		l.pass(time.Minute)
	}
	if calls := l.roundTrips() - before; calls != 6 || l.leased() > 0 {
		t.Errorf("three pushes took %v calls, want a decision and a report for each", calls)
	}
}

func TestALoweredLimitVoidsItsLeases(t *testing.T) {
	t.Parallel()
	for limit, lower := range map[string]func(*plans.Limits){
		plans.LimitMessages: messageRate(1, 1), plans.LimitStorage: retained(1), plans.LimitMonth: allowance(1), plans.LimitParked: pollLimit(1),
	} {
		t.Run(limit, func(t *testing.T) {
			l := newLeaseTest(t, 2, 0, limits(free, allowance(1e6)))
			g, req := l.gateways[0], bytesOf(10)
			if limit == plans.LimitParked {
				req = waitingPop(start.Add(time.Hour))
			}
			for !l.mustSend(g, req).leased {
			}
			l.cluster = edited(l.cluster, lower)
			if limit == plans.LimitMessages {
				l.mustSend(g, req) // the new burst
			}
			if _, err := l.send(g, req, stored); limitOf(err) != limit {
				t.Errorf("under the lowered limit: %v", err)
			}
		})
	}
}

// Tokens that were spent under the old plan must not become a debt under the new one.
func TestALoweredRateIsNotChargedForEarlierLeases(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, messageRate(200, 800))
	l.lease(l.gateways[0], 150)
	l.pass(2 * tendEvery)
	l.cluster = edited(l.cluster, messageRate(1, 10))
	l.mustSend(l.gateways[1], push(10))
}

func TestADebtOrAStorageBlockRecallsTheLeases(t *testing.T) {
	t.Parallel()
	for limit, exhaust := range map[string]func(*leaseTest, *Limiter){
		plans.LimitMessages: func(l *leaseTest, g *Limiter) { _, _ = l.send(g, pop(), delivered(300)) },
		plans.LimitStorage: func(l *leaseTest, g *Limiter) {
			g.Measured(l.cluster, Usage{RetainedBytes: 1 << 30, ComputedAt: l.now})
		},
	} {
		t.Run(limit, func(t *testing.T) {
			l := newLeaseTest(t, 2, 0, free)
			l.lease(l.gateways[0], 10)
			l.pass(time.Second)
			exhaust(l, l.gateways[1])
			heard(l.gateways[1])
			l.world.deliverRecalls()
			if _, err := l.send(l.gateways[0], push(1), stored); limitOf(err) != limit {
				t.Errorf("the holder of a lease decided: %v", err)
			}
		})
	}
}

func TestAThrottledKeyLeavesTheLeasesOfItsCluster(t *testing.T) {
	t.Parallel()
	l, key := newLeaseTest(t, 2, 0, free), keyWith(keyMessages(1, 10))
	l.lease(l.gateways[0], 10)
	for range 20 {
		_, _ = l.send(l.gateways[1], by(key, push(1)), stored)
	}
	l.world.deliverRecalls()
	l.lease(l.gateways[0], 1)
}

func TestATenantCausesAtMostOneRecallASecond(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, allowance(1e6))
	recalls := 0
	l.gateways[1].fleet().sleep = func(time.Duration) { recalls += l.world.deliverRecalls() }
	for range 60 {
		l.mustSend(l.gateways[0], push(1))
		_, _ = l.send(l.gateways[1], push(1e6), stored)
		l.pass(tendEvery)
	}
	if recalls < 2 || recalls > 3 {
		t.Errorf("%d recalls in three seconds", recalls)
	}
}

// The request waits once, for at most its deadline, and Redis stays in use.
func TestRefusalsEndAfterALostRecallOrAKilledGateway(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		killed bool
		plan   func(*plans.Limits)
		all    int // a push that needs the leased part too
		within time.Duration
	}{
		"rate, lost recall":  {false, messageRate(20, 100), 100, 10 * time.Second},
		"rate, killed":       {true, messageRate(20, 100), 100, decide.MaxLeaseTTL + 25*time.Second/20},
		"month, lost recall": {false, allowance(1e6), 1e6 - 10, 10 * time.Second},
		"month, killed":      {true, allowance(1e6), 1e6 - 10, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLeaseTest(t, 2, 0, test.plan)
			holder, g := l.gateways[0], l.gateways[1]
			l.lease(holder, 10)
			if l.world.cutOff(holder); test.killed {
				l.killed = holder
			}
			var waited time.Duration
			g.fleet().sleep = func(d time.Duration) { waited += d }
			for range 2 {
				l.pass(time.Second)
				if _, err := l.send(g, push(test.all), stored); err == nil || waited != g.fleet().recallWait || !g.fleet().decides() {
					t.Fatalf("waited %v for the lease, and got: %v", waited, err)
				}
			}
			l.pass(test.within - 2*time.Second)
			l.mustSend(g, push(test.all))
		})
	}
}

func TestARestartedGatewayEndsTheLeasesOfItsPredecessor(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 1, 0, messageRate(20, 100))
	l.lease(l.gateways[0], 10)
	l.killed, l.world.predecessor = l.gateways[0], l.gateways[0].Name()
	l.world.cutOff(l.killed)
	restarted := l.world.limiter(nil)
	l.gateways = append(l.gateways, restarted)
	l.beat()
	l.mustSend(restarted, push(1))
	l.pass(3 * time.Second)
	l.mustSend(restarted, push(100))
}

func TestLeasedAmountsCountAsAvailable(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, limits(free, allowance(1e6)))
	l.lease(l.gateways[0], 10)
	for !l.mustSend(l.gateways[0], waitingPop(start.Add(time.Hour))).leased {
	}
	l.pass(longLeases.period / 2)
	status := l.gateways[1].Status(t.Context(), l.cluster, l.now).Limits
	if level := status[limitMessages].Bucket.Level; level != 100 {
		t.Errorf("the message bucket shows %v tokens, want 100", level)
	}
	if month, polls := *status[limitMonth].Used, *status[limitParked].Used; month > 10 || polls > 3 {
		t.Errorf("the status shows %d messages and %d polls, want at most 10 and 3", month, polls)
	}
	if _, report, _ := l.gateways[0].Admit(l.cluster, push(3), l.now); report.Name != plans.LimitParked && report.Remaining != 97 {
		t.Errorf("the headers show %+v, want 97 messages", report)
	}
}

func TestAFloodIsRefusedFromMemoryUntilThePlanIsEdited(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, messageRate(1, 10))
	g := l.gateways[0]
	l.mustSend(g, push(10))
	before := l.roundTrips()
	for range 10 {
		_ = refused(t, g, l.cluster, push(2), l.now, wire.RateLimited, plans.LimitMessages)
	}
	if calls := l.roundTrips() - before; calls != 1 {
		t.Errorf("ten refusals took %v calls, want one", calls)
	}
	g.Status(t.Context(), l.cluster, l.now) // its next call reports them
	if err := refused(t, l.gateways[1], l.cluster, push(2), l.now, wire.RateLimited, plans.LimitMessages); err.RetryAfter != 22*time.Second {
		t.Errorf("another gateway tells the eleventh request to wait %v, want 22s", err.RetryAfter)
	}
	l.cluster = edited(l.cluster, messageRate(1000, 2000))
	_, _ = l.send(g, push(2), stored)
	l.pass(10 * time.Millisecond)
	l.mustSend(l.gateways[1], push(2))
}

func TestAFloodExchangesItsWaitlistTenTimesASecond(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, messageRate(0.001, 1))
	flood := func() {
		for range 1000 {
			l.now = l.now.Add(time.Millisecond)
			req := push(1)
			req.Fingerprint = l.random.Uint64() | 1
			_, _ = l.send(l.gateways[0], req, stored)
		}
	}
	flood()
	before := l.roundTrips()
	flood()
	if calls := l.roundTrips() - before; calls > 12 {
		t.Errorf("a second with 1,000 refusals took %v calls", calls)
	}
}
