//go:build long && !race

package quota

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/redispipe"
	"github.com/queengate/queengate/wire"
)

// drain is a workload on the free plan: workers drain an endless backlog, and producers push one batch after the other.
// Everybody obeys Retry-After.
type drain struct {
	workers, perPop int
	job             time.Duration
	extends         bool // the workers only extend leases

	producers, batch int
	pause            time.Duration // between a producer's pushes
	delayed          bool          // pushes wait at the gateway and may overdraw, as Kafka's do

	requestsOnly bool // the plan has no message rate
	ownKey       bool // the request rate is that of a key which all clients use
}

// drainResult has the most attempts that a push needed, and messages per second.
type drainResult struct {
	attempts          int
	pushed, delivered float64
}

// bound checks that admissions stay within burst + rate x time, in every window.
type bound struct {
	rate, burst, used float64
	at                time.Time
}

func (b *bound) take(t *testing.T, n int, now time.Time) {
	t.Helper()
	if b.used, b.at = max(0, b.used-b.rate*now.Sub(b.at).Seconds())+float64(n), now; b.used > b.burst+1e-3 {
		t.Fatalf("at %v: %.3f more admitted than %v + %v a second", now.Sub(start), b.used-b.burst, b.burst, b.rate)
	}
}

// run lets the workers use up the bursts, and then runs both for d.
func (w drain) run(t *testing.T, workerLimiters, producerLimiters []*Limiter, d time.Duration, seed uint64) (r drainResult) {
	dice, begin := rand.New(rand.NewPCG(seed, 0)), start.Add(10*time.Second)
	c, key := clusterWith(limits(requestRate(60, 120), messageRate(20, 100))), (*plans.Key)(nil)
	messages, requests, withAcks := bound{rate: 20, burst: 100}, bound{rate: 60, burst: 120}, bound{rate: 60, burst: 240}
	switch {
	case w.ownKey:
		c, key, messages = clusterWith(requestRate(600, 1200)), keyWith(keyRequests(60, 120)), requests
	case w.requestsOnly:
		c, messages = clusterWith(requestRate(60, 120)), requests
	case w.delayed:
		c = edited(c, limits(requestRate(60, 120), messageRate(20, 100), maxDelay(25*time.Second)))
		messages.burst += float64(max(0, w.batch-50))
	}
	try := func(who *caller, g *Limiter, req *Request, o Outcome) bool {
		now := who.at
		who.at = now.Add(time.Duration(2+dice.IntN(20)) * time.Millisecond)
		report, err := send(g, c, req, o, now)
		if report.Delay != nil {
			req.Delay, who.at = report.Delay, now.Add(min(report.Delay.Sleep, delayRecheck))
			return false
		}
		if req.Delay != nil {
			g.EndDelay(req.Delay, now)
			req.Delay = nil
		}
		if err != nil {
			who.attempts++
			if seed%2 == 0 { // as our SDKs wait, or else as Queen's
				who.at = who.at.Add(err.RetryAfter)
			} else {
				who.at = who.at.Add(time.Duration(err.RetryAfterSeconds()*(800+dice.IntN(401))) * time.Millisecond)
			}
			return false
		}
		messages.take(t, req.Messages, now)
		if withAcks.take(t, 1, now); req.Cost != wire.CostSettle {
			requests.take(t, 1, now)
		}
		who.attempts = 0
		return true
	}
	var all crowd
	for range w.workers {
		ack, leased := &Request{Cost: wire.CostSettle, Key: key, Fingerprint: dice.Uint64()}, w.extends
		all = append(all, &caller{at: start, step: func(who *caller) {
			g := workerLimiters[dice.IntN(len(workerLimiters))]
			if leased {
				leased = !try(who, g, ack, Outcome{}) || w.extends
			} else if leased = try(who, g, &Request{Cost: wire.CostDelivery, Key: key, Fingerprint: 1}, delivered(w.perPop)); leased {
				if who.at.After(begin) {
					r.delivered += float64(w.perPop) / d.Seconds()
				}
				who.at, leased = who.at.Add(w.job), w.perPop > 0
			}
		}})
	}
	for range w.producers {
		var g *Limiter
		req := &Request{Cost: wire.CostMessages, Key: key, Messages: w.batch, Overdraft: w.delayed, Fingerprint: dice.Uint64()}
		all = append(all, &caller{at: begin, step: func(who *caller) {
			if req.Delay == nil {
				g, req.DelayUntil = producerLimiters[dice.IntN(len(producerLimiters))], who.at.Add(c.Limits.MaxDelay())
			}
			if r.attempts = max(r.attempts, who.attempts+1); try(who, g, req, stored) {
				r.pushed += float64(w.batch) / d.Seconds()
				who.at, req.Fingerprint = who.at.Add(w.pause), dice.Uint64()
			}
		}})
	}
	all.run(begin.Add(d))
	return r
}

// drains lists workloads, each with the least that must be pushed and delivered per second.
var drains = map[string]struct {
	drain
	pushed, delivered float64
}{
	"half-second jobs":            {drain{workers: 20, perPop: 1, job: time.Second / 2, producers: 1, batch: 1}, 4.5, 20},
	"no-op jobs":                  {drain{workers: 64, perPop: 1, producers: 1, batch: 1}, 4.5, 20},
	"many jobs per pop":           {drain{workers: 4, perPop: 50, job: time.Second, producers: 8, batch: 10}, 4, 150},
	"a tick":                      {drain{workers: 20, perPop: 1, producers: 1, batch: 1, pause: time.Minute}, 0.016, 25},
	"many producers":              {drain{workers: 20, perPop: 1, producers: 32, batch: 1}, 4.5, 20},
	"large batches":               {drain{workers: 20, perPop: 1, producers: 3, batch: 50}, 4, 25},
	"the whole burst":             {drain{workers: 20, perPop: 1, producers: 1, batch: 100}, 3, 25},
	"deliveries near the rate":    {drain{workers: 19, perPop: 1, job: time.Second, producers: 1, batch: 50}, 4, 18},
	"deliveries at 70 %":          {drain{workers: 14, perPop: 1, job: time.Second, producers: 1, batch: 50}, 4, 13},
	"deliveries at half the rate": {drain{workers: 10, perPop: 1, job: time.Second, producers: 6, batch: 25}, 5, 9},
	"Kafka":                       {drain{workers: 20, perPop: 5, producers: 2, batch: 10, delayed: true}, 4.5, 100},
	"Kafka overdrafts":            {drain{workers: 20, perPop: 5, producers: 1, batch: 120, delayed: true}, 4, 100},
	"the request rate":            {drain{workers: 64, perPop: 1, producers: 4, batch: 1, requestsOnly: true}, 13, 15},
	"a key's request rate":        {drain{workers: 64, perPop: 1, producers: 4, batch: 1, ownKey: true}, 13, 15},
	"empty pops":                  {drain{workers: 64, producers: 1, batch: 1, requestsOnly: true}, 13, 0},
	"extensions":                  {drain{workers: 16, extends: true, producers: 1, batch: 1, requestsOnly: true}, 13, 0},
}

func checkDrain(t *testing.T, name string, limiters []*Limiter, d time.Duration, seed uint64) {
	t.Helper()
	want := drains[name]
	got := want.run(t, limiters, limiters, d, seed)
	if got.attempts > 5 || got.pushed < want.pushed || got.delivered < want.delivered {
		t.Errorf("%s, seed %d: got %+v, want at most 5 attempts, %v pushed and %v delivered", name, seed, got, want.pushed, want.delivered)
	}
}

func TestProducersKeepAShareBesideWorkers(t *testing.T) {
	t.Parallel()
	for name := range drains {
		checkDrain(t, name, gatewaysOf(t, 1), 2*time.Minute, 0)
		checkDrain(t, name, gatewaysOf(t, 1), 2*time.Minute, 1)
	}
}

func TestProducersKeepAShareAcrossGateways(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"half-second jobs", "a key's request rate"} {
		checkDrain(t, name, gatewaysOf(t, 3), 15*time.Second, 1)
	}
}

func TestProducersKeepAShareInDegradedMode(t *testing.T) {
	t.Parallel()
	w := newFleetWorld(t, redistest.Options(t), true)
	w.size = 3
	limiters := []*Limiter{w.limiter(nil), w.limiter(nil), w.limiter(nil)}
	for _, g := range limiters {
		g.fleet().pipe.Fail(redispipe.ErrUnavailable)
	}
	for _, name := range []string{"half-second jobs", "many producers", "Kafka", "the request rate"} {
		want := drains[name]
		// A client that keeps its connection has the share of one gateway.
		if got := want.run(t, limiters, limiters[:1], time.Minute, 1); got.attempts > 5 || got.pushed < want.pushed/3 ||
			got.delivered < want.delivered {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

// The share must not slow a producer whose only competitor is the delivery of its own messages.
func TestProducerWithoutABacklogGetsHalfTheRate(t *testing.T) {
	t.Parallel()
	const length = 5 * time.Minute
	for _, batch := range []int{1, 10, 50, 100} {
		for _, pollEvery := range []time.Duration{5 * time.Millisecond, 70 * time.Millisecond, 300 * time.Millisecond} {
			g, c, req := gatewaysOf(t, 1)[0], clusterWith(messageRate(20, 100)), retriedPush(batch)
			var pushed, consumed int
			producer := &caller{at: start, step: func(who *caller) {
				if _, err := send(g, c, req, stored, who.at); err != nil {
					who.at = who.at.Add(err.RetryAfter)
				} else {
					pushed += batch
					req.Fingerprint++
				}
				who.at = who.at.Add(time.Millisecond)
			}}
			consumer := &caller{at: start, step: func(who *caller) {
				n := min(10, pushed-consumed)
				if _, err := send(g, c, pop(), delivered(n), who.at); err != nil {
					t.Fatal(err)
				}
				consumed, who.at = consumed+n, who.at.Add(pollEvery)
			}}
			all := crowd{producer, consumer}
			all.run(start.Add(length))
			if rate := float64(pushed) / length.Seconds(); rate < 9.5 {
				t.Errorf("batches of %d, a poll every %v: %.1f pushes a second, want 10", batch, pollEvery, rate)
			}
		}
	}
}
