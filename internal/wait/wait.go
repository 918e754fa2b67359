// Package wait has the loops and pauses of background work, which all end with a context.
package wait

import (
	"context"
	"iter"
	"time"
)

// Every yields the time once per interval until ctx ends. A loop body that overruns its interval skips ticks.
func Every(ctx context.Context, interval time.Duration) iter.Seq[time.Time] {
	return ticks(ctx, interval, false)
}

// NowAndEvery is Every with a first value at once, even if ctx has ended.
func NowAndEvery(ctx context.Context, interval time.Duration) iter.Seq[time.Time] {
	return ticks(ctx, interval, true)
}

func ticks(ctx context.Context, interval time.Duration, atOnce bool) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		tick := time.Tick(interval)
		for more := !atOnce || yield(time.Now()); more; {
			select {
			case <-ctx.Done():
				return
			case now := <-tick:
				more = ctx.Err() == nil && yield(now)
			}
		}
	}
}

// Sleep pauses for d. It reports false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return ctx.Err() == nil
	}
}

// pacedTime is how long a Pacer slows a job. A longer job continues at full speed, so pacing adds at most half of this to it.
const pacedTime = 10 * time.Second

// MaxPaceDelay is the most that a Pacer adds to a job.
const MaxPaceDelay = pacedTime / 2

// Pacer halves the speed of a periodic job, whose steps would otherwise take a whole core from requests for seconds.
// The zero value never pauses. It is safe for concurrent use.
type Pacer struct{ until time.Time }

// NewPacer returns a Pacer for a job that begins now.
func NewPacer() Pacer { return Pacer{time.Now().Add(pacedTime)} }

// Step calls step and, if it succeeds, pauses for as long as it took or until ctx ends.
func (p Pacer) Step(ctx context.Context, step func() error) error {
	began := time.Now()
	err := step()
	if pause := min(time.Since(began), time.Until(p.until)); err == nil && pause > 0 {
		Sleep(ctx, pause)
	}
	return err
}
