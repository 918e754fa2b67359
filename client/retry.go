package client

import (
	"context"
	"math/rand/v2"
	"net/http"
	"time"
)

// Retry says how often and how patiently a call is repeated. The zero value means the defaults. Renewals, acks and
// commits of a consumer's messages are also retried beyond these limits, for as long as their lease lasts. An ack
// without a response is retried for ten minutes more, unless the consumer is stopping.
type Retry struct {
	// Attempts limits the requests of a call that fail with 5xx or get no response; 1 turns these retries off. With
	// several URLs, each attempt goes to one that is not known to fail.
	Attempts int

	// Refusals limits the requests of a call that get 429. 0 means two minutes' worth and at least 10; negative means
	// until the context ends. Pops that wait have no such limit.
	Refusals int

	// MinPause and MaxPause bound the pause after a failure without Retry-After: it begins at MinPause (0 means
	// 250 ms) and doubles up to MaxPause (0 means 2 s), each time shortened by up to a half at random.
	MinPause, MaxPause time.Duration

	// MaxWait is the longest Retry-After that a call waits for; beyond it the error is returned at once. 0 means 2
	// minutes, negative means any. Pops that wait have no such limit.
	MaxWait time.Duration

	// Duration limits the same retries as Attempts, by the time since the first failure. If both are 0, pops and
	// listings get 4 attempts, and all other calls 30 seconds, which outlasts a restart of the server.
	Duration time.Duration
}

const (
	defaultAttempts    = 4
	defaultDuration    = 30 * time.Second
	defaultRefusals    = 10
	defaultRefusalTime = 2 * time.Minute
)

// withoutRetries returns a copy of c whose calls get one attempt.
func (c *Client) withoutRetries() *Client {
	once := *c
	once.retry.Attempts, once.retry.Refusals, once.retry.Duration = 1, 1, 0
	return &once
}

// pauseAfter returns the pause after e, the nth failure in a row.
func (c *Client) pauseAfter(n int, e *Error) time.Duration {
	pause := max(c.retry.pause(n), spread(e.RetryAfter))
	if c.lease.length > 0 && e.Status != http.StatusTooManyRequests {
		return min(pause, c.lease.length/3)
	}
	return pause
}

// streak counts the consecutive failures of one kind in a call.
type streak struct {
	count int
	since time.Time
}

func (s *streak) add() {
	if s.count++; s.count == 1 {
		s.since = time.Now()
	}
}

// givesUp reports whether a call has used up its retries of 5xx and network errors. brief selects the shorter default.
func (r Retry) givesUp(faults streak, brief bool) bool {
	if r.Attempts <= 0 && r.Duration <= 0 {
		if r.Duration = defaultDuration; brief {
			return faults.count >= defaultAttempts
		}
	}
	return r.Attempts > 0 && faults.count >= r.Attempts || r.Duration > 0 && time.Since(faults.since) >= r.Duration
}

// givesUpThrottled reports whether a call has used up its retries of 429.
func (r Retry) givesUpThrottled(refusals streak) bool {
	if r.Refusals == 0 {
		return refusals.count >= defaultRefusals && time.Since(refusals.since) >= defaultRefusalTime
	}
	return r.Refusals > 0 && refusals.count >= r.Refusals
}

// tooLong reports whether a Retry-After exceeds MaxWait.
func (r Retry) tooLong(wait time.Duration) bool { return r.MaxWait > 0 && wait > r.MaxWait }

func (r Retry) withDefaults() Retry {
	if r.MinPause <= 0 {
		r.MinPause = 250 * time.Millisecond
	}
	if r.MaxPause <= 0 {
		r.MaxPause = 2 * time.Second
	}
	r.MaxPause = max(r.MaxPause, r.MinPause)
	if r.MaxWait == 0 {
		r.MaxWait = 2 * time.Minute
	}
	return r
}

// pause returns how long to wait after the n-th failure in a row, n from 1.
func (r Retry) pause(n int) time.Duration {
	d := r.MaxPause
	if n < 32 && r.MinPause<<(n-1) < d && r.MinPause<<(n-1) > 0 {
		d = r.MinPause << (n - 1)
	}
	return d - rand.N(d/2+1)
}

// spread adds up to 5 % of jitter to a Retry-After. An early retry would be refused again, and more jitter would waste
// the plan's rate when a batch needs the whole burst.
func spread(d time.Duration) time.Duration { return d + rand.N(d/20+1) }

// hasTime reports whether the deadline of ctx, if any, is more than d away.
func hasTime(ctx context.Context, d time.Duration) bool {
	deadline, ok := ctx.Deadline()
	return !ok || time.Until(deadline) > d
}

// sleep waits for d, and reports at once that it cannot when ctx ends before that.
func sleep(ctx context.Context, d time.Duration) bool {
	if !hasTime(ctx, d) {
		return false
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
