package batch

import "time"

// A statement and its commit cost PostgreSQL as much as about ten small calls in it. Under load, a batch therefore waits
// briefly for more callers: docs/design/delivery.md.
const (
	minCallers   = 2.5 // per batch, on average; with fewer, the database has time to spare
	fullMessages = 256 // a batch of this size gains little from growing
	maxLinger    = 5 * time.Millisecond
)

// load describes recent batches. A caller is one call of Combiner.Do, however many inputs it has.
type load struct {
	duration time.Duration // moving averages per batch
	callers  float64
	messages float64
	peak     float64 // concurrent callers; decays with each batch
}

func (l *load) observe(took time.Duration, callers, messages int) {
	l.duration += (took - l.duration) / 8
	l.callers += (float64(callers) - l.callers) / 8
	l.messages += (float64(messages) - l.messages) / 8
	l.peak -= l.peak / 32
}

// linger returns how long a batch with so many callers should wait for more. It is zero once half as many have come as
// were recently there together. Waiting for all would put clients in lockstep, with broker and database idle in turn.
func (l *load) linger(callers int) time.Duration {
	n := float64(callers)
	if l.callers < minCallers || n >= l.peak/2 || n*l.messages/l.callers >= fullMessages {
		return 0
	}
	return min(2*l.duration, maxLinger)
}
