package quota

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/waitlist"
	"github.com/queengate/queengate/wire"
)

// gatewaysOf returns one local limiter, or several that share a Redis.
func gatewaysOf(t *testing.T, n int) []*Limiter {
	if n == 1 {
		return []*Limiter{testLimiter()}
	}
	w := newFleetWorld(t, redistest.Options(t), true)
	limiters := make([]*Limiter, n)
	for i := range limiters {
		limiters[i] = w.limiter(nil)
	}
	return limiters
}

// send asks for a request as the gateway does, and settles it with o if it is admitted.
func send(g *Limiter, c *plans.Cluster, req *Request, o Outcome, now time.Time) (Report, *wire.Error) {
	if g.fleet() != nil {
		defer heard(g)
	}
	report, err := g.CheckRequestRate(c, req.Key, req.Cost, now)
	if err != nil {
		g.RefusedBeforeBody(c, &Request{Cost: req.Cost, Key: req.Key, Fingerprint: req.Fingerprint}, &report, err, now)
		return report, err
	}
	adm, report, err := g.Admit(c, req, now)
	if err == nil {
		g.Settle(adm, o, now)
	}
	return report, err
}

// producers is a workload of clients that push one batch after the other and obey Retry-After within 20 %.
type producers struct {
	clients, pushes int
	batches         []int         // sizes, dealt out to the clients
	groups          int           // consumer groups, each of which is delivered every message
	poll            time.Duration // between their pops
	rate, burst     float64
	countsRequests  bool // the rate limits requests; otherwise messages, beside three times as many requests
	identical       bool // all pushes have the same body
}

// run returns the most attempts that a push needed and the share of the rate that was used. It checks the admission bound.
func (p producers) run(t *testing.T, limiters []*Limiter, seed uint64) (attempts int, used float64) {
	dice := rand.New(rand.NewPCG(seed, 0))
	c := clusterWith(limits(requestRate(3*p.rate, 6*p.rate), messageRate(p.rate, p.burst)))
	if p.countsRequests {
		c = clusterWith(requestRate(p.rate, p.burst))
	}
	latency := func() time.Duration { return time.Duration(2+dice.IntN(20)) * time.Millisecond }
	var all crowd
	running, backlog, spent, level, last := p.clients, 0, 0, p.burst, start
	for i := range p.clients {
		req, left := push(p.batches[i%len(p.batches)]), p.pushes
		all = append(all, &caller{at: start.Add(latency()), step: func(who *caller) {
			now := who.at
			who.at = now.Add(latency())
			who.attempts++
			if req.Fingerprint = 1; !p.identical {
				req.Fingerprint = uint64(i<<16 + left)
			}
			if _, err := send(limiters[dice.IntN(len(limiters))], c, req, stored, now); err != nil {
				who.at = who.at.Add(time.Duration(err.RetryAfterSeconds()*(800+dice.IntN(401))) * time.Millisecond)
				return
			}
			if level = min(p.burst, level+p.rate*now.Sub(last).Seconds()) - float64(req.Messages); level < -1e-6 {
				t.Fatalf("at %v: %v more admitted than burst + rate x time", now.Sub(start), -level)
			}
			attempts, who.attempts, last = max(attempts, who.attempts), 0, now
			backlog, spent = backlog+p.groups*req.Messages, spent+req.Messages
			if left--; left == 0 {
				who.done = true
				running--
			}
		}})
	}
	all = append(all, &caller{at: start, step: func(who *caller) {
		if who.done = running == 0 || p.groups == 0; backlog > 0 && !who.done {
			req := &Request{Cost: wire.CostDelivery, Fingerprint: 1 << 63}
			if _, err := send(limiters[dice.IntN(len(limiters))], c, req, Outcome{Delivered: backlog}, who.at); err == nil {
				spent, backlog = spent+backlog, 0
			}
		}
		who.at = who.at.Add(p.poll + latency())
	}})
	if all.run(start.Add(3 * time.Hour)); running > 0 {
		t.Fatalf("%d producers never finished", running)
	}
	return attempts, (float64(spent) - p.burst) / (p.rate * last.Sub(start).Seconds())
}

// A batch as large as the burst fits only a full bucket, so each moment that a retry is late wastes refill, and each one
// that it is early wastes an attempt. Such clients do worse, but stay well within the ten attempts of Queen's SDKs.
func TestBatchesAsLargeAsTheBurstGetIn(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	p := producers{clients: 8, pushes: 10, groups: 1, batches: []int{100}, rate: 20, burst: 100}
	for _, n := range []int{1, 3} {
		if attempts, used := p.run(t, gatewaysOf(t, n), 0); attempts > 6 || used < 0.8 {
			t.Errorf("%d gateways: %d attempts and %.0f %% of the rate", n, attempts, 100*used)
		}
	}
}

func TestClientsThatIgnoreRetryAfterStillGetTheRate(t *testing.T) {
	t.Parallel()
	for _, identical := range []bool{true, false} {
		for _, plan := range []struct{ rate, burst float64 }{{10, 20}, {20, 10}, {20, 100}} {
			g, c, dice := testLimiter(), clusterWith(messageRate(plan.rate, plan.burst)), rand.New(rand.NewPCG(1, 0))
			admitted := 0
			for at := time.Duration(0); at < time.Minute; at += 20 * time.Millisecond {
				req := push(1 + dice.IntN(2)*dice.IntN(5))
				if req.Fingerprint = dice.Uint64(); identical {
					req.Fingerprint = uint64(req.Messages)
				}
				if _, err := send(g, c, req, stored, start.Add(at)); err == nil {
					admitted += req.Messages
				}
			}
			if most := plan.burst + 60*plan.rate; float64(admitted) < 0.99*most || float64(admitted) > most {
				t.Errorf("%+v, identical %v: %d of %v messages admitted", plan, identical, admitted, most)
			}
			acc := &g.shard(c.ID).all()[c.ID].acc
			if n := acc.waitlist.Len(); n > waitlist.MaxRetryTickets {
				t.Errorf("%d tickets", n)
			}
			if g.Sweep(start.Add(time.Hour)); acc.waitlist != nil {
				t.Error("the waitlist of an idle cluster is kept")
			}
		}
	}
}

func TestSingleClientIsAdmittedAfterRetryAfterWithAnyBody(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, n := range []int{1, 3} {
		limiters, c, now := gatewaysOf(t, n), clusterWith(requestRate(0.4, 1)), start
		dice, due := rand.New(rand.NewPCG(1, 0)), true
		for i := range 400 {
			_, err := send(limiters[dice.IntN(n)], c, &Request{Fingerprint: uint64(max(1, i-200))}, Outcome{}, now)
			if err != nil && due {
				t.Fatalf("%d gateways, request %d: %v", n, i, err)
			}
			now, due = now.Add(5*time.Millisecond), err != nil && dice.IntN(5) > 1
			if due {
				now = now.Add(time.Duration(err.RetryAfterSeconds()) * time.Second)
			} else if err != nil {
				now = now.Add(max(0, err.RetryAfter-400*time.Millisecond))
			}
		}
	}
}
