package capacity

import (
	"maps"
	"sync"
	"time"

	"github.com/google/uuid"
	"golang.org/x/time/rate"

	"github.com/queengate/queengate/wire"
)

// The dashboard's reads per second on one gateway. They are not charged to the plan, so a throttled tenant can still see why.
const (
	dashboardUserRate     = 20 // one user on one cluster
	dashboardClusterRate  = 50 // all users of a cluster
	dashboardBurstSeconds = 5
)

// DashboardBudget limits the dashboard's reads of one cluster. The zero value is ready and safe for concurrent use.
type DashboardBudget struct {
	mu      sync.Mutex
	cluster *rate.Limiter
	users   map[uuid.UUID]*rate.Limiter
}

// Take charges one request, or nothing if it is refused.
func (b *DashboardBudget) Take(user uuid.UUID, now time.Time) *wire.Error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.cluster == nil {
		b.cluster = rate.NewLimiter(dashboardClusterRate, dashboardClusterRate*dashboardBurstSeconds)
		b.users = map[uuid.UUID]*rate.Limiter{}
	}
	if b.users[user] == nil {
		maps.DeleteFunc(b.users, func(_ uuid.UUID, l *rate.Limiter) bool { return l.TokensAt(now) >= float64(l.Burst()) })
		b.users[user] = rate.NewLimiter(dashboardUserRate, dashboardUserRate*dashboardBurstSeconds)
	}
	limiters := [...]*rate.Limiter{b.users[user], b.cluster}
	for _, l := range limiters {
		if limit := float64(l.Limit()); l.TokensAt(now) < 1 {
			return &wire.Error{
				Code: wire.RateLimited, Detail: "too many dashboard requests; close some tabs, or use an API key for scripts",
				Limit: &wire.Limit{Name: "dashboard", Limit: limit, Used: limit, Unit: "requests_per_second", ResetSeconds: 1},
			}
		}
	}
	for _, l := range limiters {
		l.AllowN(now, 1)
	}
	return nil
}
