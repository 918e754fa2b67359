package quota

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func TestAnOutageDoesNotLowerTheBucketLater(t *testing.T) {
	t.Parallel()
	for name, key := range map[string]*plans.Key{"cluster": nil, "key": keyWith(keyMessages(20, 100))} {
		t.Run(name, func(t *testing.T) {
			l := newLeaseTest(t, 2, 0, free)
			g := l.gateways[0]
			timeOut(g)
			l.now = l.now.Add(time.Millisecond)
			_, _ = l.send(g, by(key, &Request{Cost: wire.CostRequest}), Outcome{})
			l.now = l.now.Add(1500 * time.Millisecond)
			l.mustSend(g, by(key, push(45)))
			reconnect(l.now, l.gateways...)
			l.pass(time.Minute)
			l.mustSend(g, by(key, push(50)))
		})
	}
}

// The timeout lasts 100 ms, and a push ends during it. The plan has no storage limit, whose report would send the ceiling.
func TestABriefTimeoutDoesNotLowerTheBucketLater(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, free)
	g := l.gateways[0]
	l.cluster = edited(l.cluster, limits(requestRate(60, 120), messageRate(20, 100)))
	a, _, _ := g.Admit(l.cluster, push(100), l.now)
	timeOut(g)
	g.Settle(a, stored, l.now)
	l.now = l.now.Add(100 * time.Millisecond)
	reconnect(l.now, g)
	l.pass(time.Minute)
	l.mustSend(g, push(100))
}

func TestRefusalsFromMemoryDoNotLengthenALaterWait(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, messageRate(20, 100))
	g := l.gateways[0]
	l.mustSend(g, push(100))
	for range 6 {
		_ = refused(t, g, l.cluster, push(100), l.now, wire.RateLimited, plans.LimitMessages)
	}
	l.pass(2 * time.Minute)
	l.mustSend(g, push(100))
	if err := refused(t, g, l.cluster, push(10), l.now, wire.RateLimited, plans.LimitMessages); err.RetryAfter > 1500*time.Millisecond {
		t.Errorf("two minutes after the refusals, 10 messages must wait %v, want 500ms", err.RetryAfter)
	}
}

func TestALeaseHoldsAtMostItsPartOfHalfTheSlots(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, free)
	holder, g := l.gateways[0], l.gateways[1]
	var parked []*Admission
	for range 45 {
		parked = append(parked, l.mustSend(holder, waitingPop(l.now.Add(30*time.Second))))
	}
	for _, a := range parked {
		holder.Settle(a, Outcome{}, l.now)
		heard(holder)
	}
	l.pass(5 * time.Second)
	if used := *g.Status(t.Context(), l.cluster, l.now).Limits[limitParked].Used; used > 12 {
		t.Errorf("five seconds after the last poll ended, the status shows %d parked polls", used)
	}
	l.killed = holder
	l.world.cutOff(holder)
	for i := range 38 {
		if _, err := l.send(g, waitingPop(l.now.Add(time.Minute)), Outcome{}); err != nil {
			t.Fatalf("the killed gateway had no polls, but poll %d of 50 is refused: %v", i+1, err)
		}
	}
}

func TestMeasuredBytesOfALeaseCountOnce(t *testing.T) {
	t.Parallel()
	const quota = 1 << 30
	l := newLeaseTest(t, 2, 0, retained(quota))
	a, b := l.gateways[0], l.gateways[1]
	var used int64
	store := func(g *Limiter, n int64) { l.mustSend(g, bytesOf(n)); used += n }
	for range 12 {
		store(a, 500_000)
		l.pass(300 * time.Millisecond)
	}
	l.pass(2 * time.Second)
	b.Measured(l.cluster, Usage{RetainedBytes: used, ComputedAt: l.now})
	heard(b)
	l.pass(time.Second)
	store(a, 1)
	store(b, quota-used-1_000_000)
	if _, err := l.send(b, bytesOf(1), stored); err != nil {
		t.Errorf("with %d of %d bytes stored: %v", used, quota, err)
	}
}

func TestManyPollsAreRestatedAfterDataLoss(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	l := newLeaseTest(t, 2, 0, pollLimit(1500))
	a, b := l.gateways[0], l.gateways[1]
	for range 1500 {
		l.mustSend(a, waitingPop(l.now.Add(time.Hour)))
	}
	client := a.fleet().pipe.Client()
	client.Del(t.Context(), client.Keys(t.Context(), l.world.prefix+"*").Val()...)
	l.pass(5 * time.Second)
	extra := 0
	for ; extra < 1500; extra++ {
		if _, err := l.send(b, waitingPop(l.now.Add(time.Hour)), Outcome{}); err != nil {
			break
		}
	}
	if extra > 0 {
		t.Errorf("five seconds after Redis lost its data, %d polls were parked beyond the 1,500 of the plan", extra)
	}
}

// Recovery must not overload Redis again: it is spread over rounds, and leases that the outage did not touch stay as they are.
func TestRecoveryFromAnOutageIsPaced(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 1, 0, free)
	g := l.gateways[0]
	l.lease(g, 10)
	l.pass(time.Second)
	lease := &g.shard(l.cluster.ID).all()[l.cluster.ID].sync.rates[limitMessages].lease
	expires := lease.expires
	timeOut(g)
	for range 3 * callsPerRound {
		admit(t, g, clusterWith(free), push(1), l.now)
	}
	reconnect(l.now, g)
	if waiting := len(g.fleet().due); waiting < 2*callsPerRound-1 {
		t.Errorf("%d clusters wait for later rounds, want two thirds of %d", waiting, 3*callsPerRound)
	}
	l.pass(time.Second)
	if lease.expires != expires {
		t.Error("the untouched lease was renewed")
	}
}

// A round of tend can begin with a time that is older than the cluster's latest requests.
func TestALateCallReportsOnlyUnmeasuredBytes(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, retained(1<<30))
	g := l.gateways[0]
	store := func(pushes int) {
		for range pushes {
			l.now = l.now.Add(50 * time.Millisecond)
			l.mustSend(g, bytesOf(1000))
		}
	}
	store(200)
	g.Measured(l.cluster, Usage{RetainedBytes: 200_000, ComputedAt: l.now.Add(20 * time.Millisecond)})
	heard(g)
	store(10)

	l.world.now = func() time.Time { return l.now }
	ledger := g.lock(l.cluster.ID)
	ledger.recall("")
	g.fleet().sync(ledger, g.at(l.now.Add(-200*time.Millisecond)))
	ledger.mu.Unlock()
	heard(g)
	total, err := g.fleet().pipe.Client().HGet(t.Context(), g.fleet().keysOf(l.cluster.ID).Storage, "total").Int64()
	if err != nil || total != 210_000 {
		t.Errorf("Redis counts %d of 210,000 bytes; error %v", total, err)
	}
}

func TestAnOutageOfFiveSecondsCostsNoLease(t *testing.T) {
	t.Parallel()
	gateways, c := twoGateways(t, true), clusterWith(messageRate(20, 100))
	for i := range 24 {
		if _, err := send(gateways[i%2], c, push(1), stored, start); err != nil {
			t.Fatal(err)
		}
		heard(gateways[i%2])
	}
	timeOut(gateways...) // just before the renewals
	end := start.Add(longLeases.period + 5*time.Second)
	reconnect(end, gateways...)
	if _, err := send(gateways[0], c, push(100), stored, end); err != nil {
		t.Errorf("a full burst after the outage: %v", err)
	}
}
