package groupcommit

import "time"

// pace tracks the usual duration and size of a flush, to decide when a second one should start.
//
// With 64 producers, a fixed 1, 2 and 4 flushers had relative throughputs of 1, 0.87 and 0.39, because they split the
// same messages into smaller bundles. So a second flush starts only if the first is large, or hangs on a lock, an fsync
// or a dead connection.
type pace struct {
	typical time.Duration // moving average of round trips
	frames  float64       // moving average of frames per flush
}

const (
	paceWeight = 8 // a new flush moves the averages by an eighth
	slowFactor = 3
	slowFloor  = time.Millisecond // shorter times only measure goroutine scheduling
	// After this multiple of the slow threshold, a single waiting frame starts a second flush.
	stuckFactor = 4
	// A flush of this many bytes gains little from growing, so the next may be compressed and sent meanwhile.
	largeFlush = 128 << 10
)

func newPace() pace { return pace{typical: 2 * time.Millisecond} }

// observe records a finished flush. Its duration is capped at the slow threshold, so that one outlier does not hide the
// next.
func (p *pace) observe(took time.Duration, frames int) {
	took = min(took, p.slow())
	p.typical += (took - p.typical) / paceWeight
	p.frames += (float64(frames) - p.frames) / paceWeight
}

func (p *pace) slow() time.Duration { return slowFactor*p.typical + slowFloor }

// secondFlushDelay returns how much longer the waiting frames should wait for a flush of the given age. Zero or less means that a
// second flush may start.
func (p *pace) secondFlushDelay(age time.Duration, waiting int) time.Duration {
	slow := p.slow()
	if age < slow {
		return slow - age
	}
	if 2*float64(waiting) >= p.frames {
		return 0
	}
	// More frames may arrive, so check again before the flush counts as stuck.
	return min(stuckFactor*slow-age, slow)
}
