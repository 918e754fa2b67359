package quota

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/limit"
	"github.com/queengate/queengate/wire"
)

// A refusal after the body was read costs the gateway the transfer and the cluster no tokens. Each cluster therefore has a
// small budget of such refusals. While it is empty, requests with a body are refused before the body is read.
const (
	refusalsPerSecond = 20
	refusalsBurst     = 40

	// refusalHorizon bounds the Retry-After of requests that find the budget empty.
	refusalHorizon = 10 * limit.Second

	// smallBody is the size up to which a gateway reads even the body of a refused request, to keep the connection.
	smallBody = 64 << 10

	// smallPerRefusal is how many small bodies count as one large one when 403s are paced.
	smallPerRefusal = 10
)

// bodyBudget is the budget of refused bodies. The zero value is full. Not safe for concurrent use.
type bodyBudget struct {
	limiter   *rate.Limiter // nil until the first refusal
	tail      int64         // the latest retry time given out
	forbidden *rate.Limiter // paces 403s; nil until the first
}

// ForbiddenPause returns how long to hold back a 403 of Admit for a body of the given size, at most a second. A 403 does
// not spend the budget of refused bodies, whose 429 would hide the cause and invite retries. Clients that keep sending
// are slowed down instead.
func (g *Gate) ForbiddenPause(c *plans.Cluster, bodyBytes int64, now time.Time) time.Duration {
	l := g.open(c, g.at(now))
	defer l.mu.Unlock()
	b := &l.acc.bodies
	if b.forbidden == nil {
		b.forbidden = rate.NewLimiter(refusalsPerSecond*smallPerRefusal, refusalsBurst*smallPerRefusal)
	}
	if b.forbidden.TokensAt(now) <= -float64(b.forbidden.Limit()) {
		return time.Second
	}
	cost := 1
	if bodyBytes > smallBody {
		cost = smallPerRefusal
	}
	return min(time.Second, b.forbidden.ReserveN(now, cost).DelayFrom(now))
}

// spend charges one refusal; an empty budget stays empty.
func (b *bodyBudget) spend(now time.Time) {
	if b.limiter == nil {
		b.limiter = rate.NewLimiter(refusalsPerSecond, refusalsBurst)
	}
	b.limiter.AllowN(now, 1)
}

// wait is how long until a body may be refused again; 0 when one may be now.
func (b *bodyBudget) wait(now time.Time) time.Duration {
	if b.limiter == nil {
		return 0
	}
	return max(0, time.Duration((1-b.limiter.TokensAt(now))/refusalsPerSecond*float64(limit.Second)))
}

// spread staggers retries: each comes one refusal's refill time after the one before. It returns the wait.
func (b *bodyBudget) spread(wait time.Duration, t int64) time.Duration {
	retryAt := max(t+wait.Nanoseconds(), b.tail+limit.Second/refusalsPerSecond)
	if retryAt > t+refusalHorizon {
		retryAt = t + wait.Nanoseconds()
	}
	b.tail = retryAt
	return time.Duration(retryAt - t)
}

// full reports whether the budget has refilled.
func (b *bodyBudget) full(now time.Time) bool {
	return b.limiter == nil || b.limiter.TokensAt(now) >= refusalsBurst
}

// refuseBody refuses a request while the budget is empty; nil means that the body may be read. For a push, the wait also
// covers one message, since refusals by the message rate are what usually empties the budget.
func (d *decision) refuseBody() *wire.Error {
	acc := d.acc
	wait := acc.bodies.wait(d.now)
	if wait == 0 {
		return nil
	}
	wait = acc.bodies.spread(wait, d.t)
	if pushes[d.ask.Cost] {
		d.ask.Messages = 1
		wait = max(wait, d.joinBacklog(limitKeyMessages), d.joinBacklog(limitMessages))
	}
	d.count(limitRefusals, plans.Enforce, over)
	e := wire.Errorf(wire.RateLimited, "too many requests of the cluster were refused after their body had been read")
	e.RetryAfter, e.Close = wait, true
	e.Limit = &wire.Limit{
		Name: nameRefusals, Limit: refusalsPerSecond, Used: refusalsPerSecond, Unit: "refusals_per_second",
		ResetSeconds: wait.Seconds(),
	}
	return e
}

// reportBodies is the Report that goes with refuseBody.
func reportBodies(wait time.Duration) Report {
	return Report{
		Name: nameRefusals, Limit: refusalsBurst, Reset: wait, Window: time.Second * refusalsBurst / refusalsPerSecond,
	}
}

// BodyRefusalAllowed reports whether the budget of refused bodies has room. AskHead checks this itself.
func (g *Gate) BodyRefusalAllowed(c *plans.Cluster, now time.Time) bool {
	l := g.open(c, g.at(now))
	defer l.mu.Unlock()
	return l.acc.bodies.wait(now) == 0
}

// BodyOver counts a refusal by the plan's body size limit, which the caller enforces while it reads the body.
func (g *Gate) BodyOver(c *plans.Cluster) {
	s := g.shard(c.ID)
	s.tally.add(limitBody, plans.Enforce, over)
	s.refusals.add(c.ID, limitBody, plans.Enforce, g.clock())
}

// BodyRefused charges the refusal budget for a refusal that the caller made while or after it read a body (too large,
// too slow, unparseable). Refusals of Admit are charged by Admit.
func (g *Gate) BodyRefused(c *plans.Cluster, now time.Time) {
	l := g.open(c, g.at(now))
	defer l.mu.Unlock()
	l.acc.bodies.spend(now)
}
