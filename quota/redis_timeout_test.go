package quota

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// twoGateways returns two gateways that know of each other.
func twoGateways(t *testing.T, leases bool) []*Limiter {
	r := newFleetRun(t, newFleetWorld(t, redistest.Options(t), leases), 2)
	r.meet()
	return r.limiters
}

// timeOut does what a reply after redis.budget does.
func timeOut(limiters ...*Limiter) {
	for _, g := range limiters {
		g.fleet().pipe.Fail(context.DeadlineExceeded)
	}
}

func reconnect(now time.Time, limiters ...*Limiter) {
	for _, g := range limiters {
		g.fleet().beat(now)
		g.fleet().tend(now)
		heard(g)
	}
}

// admitAll returns the number of requests that a gateway admits at one instant.
func admitAll(g *Limiter, c *plans.Cluster, now time.Time) (admitted int) {
	for ; ; admitted++ {
		if _, _, err := g.Admit(c, pop(), now); err != nil {
			return admitted
		}
	}
}

// After one slow reply a gateway spends its half of the rate by itself, while the other still gets all of it from Redis.
func TestABriefRedisTimeoutAddsNothingToThePlan(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for _, leases := range []bool{false, true} {
		for _, perKey := range []bool{false, true} {
			t.Run(fmt.Sprintf("leases %t, per key %t", leases, perKey), func(t *testing.T) {
				limiters, c, req := twoGateways(t, leases), clusterWith(requestRate(20, 30)), push(1)
				if perKey {
					c, req.Key = clusterWith(nil), keyWith(keyRequests(20, 30))
				}
				admitted := 0
				for at := 0 * ms; at <= 2010*ms; at += 10 * ms {
					switch at {
					case 1010 * ms:
						timeOut(limiters[1])
					case 1110 * ms:
						reconnect(start.Add(at), limiters[1])
					}
					for client := range 4 {
						if _, err := send(limiters[client%2], c, req, stored, start.Add(at)); err == nil {
							admitted++
						}
						heard(limiters[client%2])
					}
				}
				if admitted != 70 {
					t.Errorf("%d requests were admitted in 2.010 s, want 30 + 20 x 2 = 70", admitted)
				}
			})
		}
	}
}

// When both gateways time out, the ceiling of the first to recover already allows for the second, whose debit then counts twice.
// That must be all that the cluster loses.
func TestABriefRedisTimeoutDebitsOnlyUnpaidTokens(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		spent, refunded int // by each gateway, at the start of the outage
		lasts           time.Duration
		want            int
	}{
		"spent":              {spent: 5, want: 30 - 3*5},
		"refunded":           {spent: 4, refunded: 6, want: 30 - 3*4},
		"partly refilled":    {spent: 10, lasts: 500 * time.Millisecond, want: 30 - 3*5},
		"refilled":           {spent: 5, lasts: 900 * time.Millisecond, want: 30},
		"in a longer outage": {spent: 15, lasts: 1200 * time.Millisecond, want: 24},
	} {
		t.Run(name, func(t *testing.T) {
			limiters, c := twoGateways(t, false), clusterWith(requestRate(20, 30))
			timeOut(limiters...)
			for _, g := range limiters {
				for i := range test.spent + test.refunded {
					if a := admit(t, g, c, pop(), start); i < test.refunded {
						g.Refund(a, start)
					}
				}
			}
			now := start.Add(test.lasts)
			reconnect(now, limiters...)
			if got := admitAll(limiters[0], c, now); got != test.want {
				t.Errorf("the bucket holds %d tokens after the outage, want %d", got, test.want)
			}
		})
	}
}

// A push with more names than fit in one call is only checked in Redis once its names are over a limit.
func TestManyNamesOverAShadowLimitStillPayTheRate(t *testing.T) {
	t.Parallel()
	a, b, _ := pairOfLimiters(t)
	c := clusterWith(limits(requestRate(1, 1), func(l *plans.Limits) {
		l.MaxPartitionsPerQueue, l.Modes = new(int64(1)), map[string]plans.Mode{plans.LimitPartitions: plans.Shadow}
	}))
	if err := a.EnsureLoaded(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	req := push(2 * namesPerCall)
	for i := range req.Messages {
		req.Pairs = append(req.Pairs, Pair{"orders", fmt.Sprint(i)})
	}
	a.Settle(admit(t, a, c, req, start), stored, start)
	heard(a)
	_ = refused(t, b, c, pop(), start, wire.RateLimited, plans.LimitRequests)
}

// The gateway cannot tell Redis that the push has ended. Redis cannot tell that from a push in flight, which must keep its name.
func TestAListingFreesANameThatATimeoutLeftReserved(t *testing.T) {
	t.Parallel()
	for limit, pairs := range map[string][2]Pair{
		plans.LimitQueues:     {{"lost", ""}, {"new", ""}},
		plans.LimitPartitions: {{"q", "lost"}, {"q", "new"}},
	} {
		t.Run(limit, func(t *testing.T) {
			w, names, now := newFleetWorld(t, redistest.Options(t), true), new(fakeLister), start
			names.set(Pair{"q", "p"})
			a, b := w.limiter(names), w.limiter(names, WithClock(func() time.Time { return now }))
			c := clusterWith(counted(2, 2))
			loadAll(t, c, a, b)
			held := admit(t, a, c, push(1, pairs[0]), now)
			timeOut(a)
			a.Refund(held, now)
			for range 2 { // the first listing is too early to free the name
				now = now.Add(1500 * time.Millisecond)
				_ = refused(t, b, c, push(1, pairs[1]), now, wire.QuotaExceeded, limit)
				if !b.Recount(t.Context(), c) {
					t.Fatal("the names were not listed")
				}
			}
			admit(t, b, c, push(1, pairs[1]), now)
		})
	}
}

func TestARefusalWithoutRedisNamesTheShare(t *testing.T) {
	t.Parallel()
	const share = "; it enforces 1/2 of the plan while the gateways cannot share limits through Redis"
	for want, test := range map[string]struct {
		plan func(*plans.Limits)
		req  *Request
	}{
		"this gateway's share of the cluster's message rate of 5 per second (burst 50) is used up": {messageRate(5, 50), push(20)},
		"this gateway's 1 of the plan's 2 long-poll slots are taken":                               {pollLimit(2), waitingPop(start)},
		"50 of 100 bytes are used, and this gateway's share of the remainder is too small":         {retained(100), bytesOf(50)},
	} {
		g, c := twoGateways(t, true)[0], clusterWith(test.plan)
		timeOut(g)
		admit(t, g, c, test.req, start)
		if _, _, err := g.Admit(c, test.req, start); err == nil || err.Detail != want+share {
			t.Errorf("got %v, want %q", err, want+share)
		}
	}
}

// This is how a flooded fleet can admit a request a few milliseconds early: the gateway's share has a token when the bucket has none.
func TestALateReplyCanAdmitEarlyAndIsDebited(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	limiters, c := twoGateways(t, true), clusterWith(requestRate(20, 30))
	slow, other := limiters[0], limiters[1]
	admitAll(slow, c, start)
	timeOut(slow)
	if early := admitAll(other, c, start.Add(120*ms)) + admitAll(slow, c, start.Add(120*ms)); early != 3 {
		t.Fatalf("%d requests were admitted after 120 ms, want the third 30 ms early", early)
	}
	reconnect(start.Add(120*ms), slow)
	if later := admitAll(slow, c, start.Add(200*ms)); later != 1 {
		t.Errorf("%d more were admitted after 200 ms, want 1, which makes the plan's 4", later)
	}
}
