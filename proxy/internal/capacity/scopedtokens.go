package capacity

import (
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/queengate/queengate/wire"
)

// Requests per second for one cluster on one gateway. A diff reads each queue once, so 3,000 queues take 25 seconds.
const (
	scopedTokenRate  = 100
	scopedTokenBurst = 500
)

// ScopedTokenBudget limits the requests that operators send to one cluster with scoped tokens. It is separate from
// DashboardBudget, so that a diff cannot starve the tenant's dashboard. The zero value is ready and safe for concurrent use.
type ScopedTokenBudget struct {
	once    sync.Once
	limiter *rate.Limiter
}

// Take charges one request, or nothing if it is refused.
func (b *ScopedTokenBudget) Take(now time.Time) *wire.Error {
	b.once.Do(func() { b.limiter = rate.NewLimiter(scopedTokenRate, scopedTokenBurst) })
	if b.limiter.AllowN(now, 1) {
		return nil
	}
	return &wire.Error{
		Code: wire.RateLimited, Detail: "too many requests with configuration tokens for this cluster; retry in a second", RetryAfter: time.Second,
		Limit: &wire.Limit{Name: "configuration", Limit: scopedTokenRate, Used: scopedTokenRate, Unit: "requests_per_second", ResetSeconds: 1},
	}
}
