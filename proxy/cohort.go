package proxy

import (
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// A wait is a miss if it took cohortWait or more for each request that joined. Then nobody joined, or other work filled the
	// scheduler's queue, such as handshakes or scans of large bodies. This does not limit a single wait.
	cohortWait = 200 * time.Microsecond

	// After cohortMisses misses in a row, cohortPause requests pass without waiting.
	cohortMisses = 16
	cohortPause  = 64
)

// A cohort makes the requests of a busy gateway run one part of their path in a row, while its code is in the CPU's caches.
// See docs/design/gateway.md#cpu-time. Safe for concurrent use.
type cohort struct {
	arrivals    atomic.Int64
	misses      atomic.Int64 // in a row
	pausedUntil atomic.Int64 // a count of arrivals
}

// join lets the other runnable requests reach the same point. An idle gateway has none, and then rarely tries.
func (c *cohort) join() {
	position, waits := c.arrive()
	if !waits {
		return
	}
	began := time.Now()
	runtime.Gosched()
	c.review(position, time.Since(began))
}

// arrive counts a request, and reports whether it should wait.
func (c *cohort) arrive() (position int64, waits bool) {
	position = c.arrivals.Add(1)
	return position, position > c.pausedUntil.Load()
}

// review pauses the cohort if too few requests have arrived during the wait of the one at position.
func (c *cohort) review(position int64, waited time.Duration) {
	arrivals := c.arrivals.Load()
	joined := arrivals - position
	if waited < time.Duration(joined)*cohortWait {
		c.misses.Store(0)
	} else if c.misses.Add(1) >= cohortMisses {
		c.pausedUntil.Store(arrivals + cohortPause)
	}
}
