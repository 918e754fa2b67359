package capacity

import (
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/queengate/queengate/plans"
)

// RefusalRate compares a cluster's refusals with its plan's request rate. Unlike the budget of refusals it has no debt, so it
// has room as soon as a flood ends. The zero value is ready and safe for concurrent use.
type RefusalRate struct {
	mu      sync.Mutex
	limiter *rate.Limiter
}

// WithinPlan counts a refusal if the plan's request rate and burst allow one more, and reports whether they did. It reports
// false for a plan without a request rate.
func (r *RefusalRate) WithinPlan(l *plans.Limits, now time.Time) bool {
	if l.RequestsPerSecond == nil || l.RequestsBurst == nil {
		return false
	}
	perSecond := rate.Limit(*l.RequestsPerSecond)
	// The extra second covers requests that were sent at an even pace, but are refused together.
	burst := int(min(*l.RequestsBurst+*l.RequestsPerSecond, 1<<30))

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.limiter == nil || r.limiter.Limit() != perSecond || r.limiter.Burst() != burst {
		r.limiter = rate.NewLimiter(perSecond, burst)
	}
	return r.limiter.AllowN(now, 1)
}
