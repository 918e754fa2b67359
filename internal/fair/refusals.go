package fair

import (
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// Refusals are measured in units of one small refusal on an open connection, which takes some tens of microseconds.
const (
	// RefusalRate is the least rate at which a RefusalBudget refills, in units per second.
	RefusalRate = 200
	// RefusalBurst is the size of the budget. It covers a fleet of clients that start together and are refused once.
	RefusalBurst = 10_000
	// MaxRefusalDelay bounds the debt of a budget. It is below five seconds, a common timeout of HTTP clients.
	MaxRefusalDelay = 4 * time.Second

	// releaseStep groups the ends of long delays, because waking an idle process costs more than a refusal.
	releaseStep = 25 * time.Millisecond

	// ConnectionCost is the cost of a TLS handshake.
	ConnectionCost = 10
	// RefusalUnitBytes is how much of a body can be read and scanned for one unit. A refusal with a shorter body is small.
	RefusalUnitBytes = 32 << 10
)

// RefusalCost returns the units of a refusal with a body of the given size, without those of a connection.
func RefusalCost(bodyBytes int64) int64 { return 1 + bodyBytes/RefusalUnitBytes }

// OpenedConnectionCost returns the units of a connection that the client opened, under a plan with the given request rate.
// A connection for every request at that rate takes at most RefusalRate.
func OpenedConnectionCost(requestsPerSecond float64) int64 {
	return int64(min(ConnectionCost, RefusalRate/requestsPerSecond))
}

// RefusalBudget is a token bucket for the refused requests of one cluster or client address. It may go into debt, which
// says for how long to delay a refusal. The zero value is full, and safe for concurrent use.
type RefusalBudget struct {
	zeroAt atomic.Int64 // when the balance is zero, in nanoseconds since refusalEpoch
}

// refusalEpoch lies so far back that an unused budget has refilled.
var refusalEpoch = time.Now().Add(-100 * 365 * 24 * time.Hour)

// Charge takes cost units from a budget that refills at perSecond, and returns the delay: how long the budget needs to get
// out of debt or, beyond MaxRefusalDelay, a random time up to that.
func (b *RefusalBudget) Charge(cost int64, perSecond float64, now time.Time) time.Duration {
	t, unit := now.Sub(refusalEpoch), float64(time.Second)/perSecond
	for {
		old := b.zeroAt.Load()
		zeroAt := max(time.Duration(old), t-time.Duration(RefusalBurst*unit)) + time.Duration(float64(cost)*unit)
		if !b.zeroAt.CompareAndSwap(old, int64(min(zeroAt, t+MaxRefusalDelay))) {
			continue
		}
		if zeroAt > t+MaxRefusalDelay {
			// With equal delays, clients that were refused together would return together.
			return (t + MaxRefusalDelay - rand.N(MaxRefusalDelay*3/4-releaseStep)).Truncate(releaseStep) - t
		}
		return max(0, zeroAt-t)
	}
}

// InDebt reports whether the budget is used up.
func (b *RefusalBudget) InDebt(now time.Time) bool {
	return time.Duration(b.zeroAt.Load()) > now.Sub(refusalEpoch)
}
