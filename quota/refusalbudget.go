package quota

import (
	"time"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/plans"
)

// unlimitedRequestRate stands in for the request rate of a plan that has none.
const unlimitedRequestRate = 1000

// DelayRefusal charges a refused request to the cluster's budget of refusals on this gateway, and returns how long to
// delay its response: zero within the budget, and at most longest. A small refusal costs 1. The budget refills faster for
// a plan with a higher request rate.
func (lim *Limiter) DelayRefusal(c *plans.Cluster, cost int64, longest time.Duration, now time.Time) time.Duration {
	perSecond := float64(unlimitedRequestRate)
	if rate := c.Limits.RequestsPerSecond; rate != nil {
		perSecond = *rate
	}
	l := lim.open(c, lim.at(now))
	delay := min(longest, l.acc.refusals.Charge(cost, fair.RefusalRate+perSecond, now))
	l.mu.Unlock()
	if delay > 0 {
		lim.shard(c.ID).countOver(c.ID, limitRefusals, plans.Enforce, now)
	}
	return delay
}

// BodyRefusalAllowed reports whether the cluster's budget of refusals has room.
func (lim *Limiter) BodyRefusalAllowed(c *plans.Cluster, now time.Time) bool {
	l := lim.open(c, lim.at(now))
	defer l.mu.Unlock()
	return !l.acc.refusals.InDebt(now)
}
