package client

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/queengate/queengate/wire"
)

// DefaultBackoff returns the delay after a message's nth failure, from 1: 2, 6, 18, 54 and then 60 seconds, plus up to a
// quarter at random. A queue's default three retries thus outlast an outage of 26 seconds.
func DefaultBackoff(failures int) time.Duration {
	d := 2 * time.Second
	for n := 1; n < failures && d < time.Minute; n++ {
		d = min(3*d, time.Minute)
	}
	return d + rand.N(d/4)
}

// QueueBackoff is a value for [ConsumeOptions].Backoff that leaves the delay to the queue's RetryBackoff.
func QueueBackoff(int) time.Duration { return 0 }

// retryDelay returns the delay to send with the nth failure of m. 0 leaves it to the queue.
func (w *consumer) retryDelay(m *Message, failures int) time.Duration {
	switch {
	case w.o.Backoff != nil:
		return min(max(w.o.Backoff(failures), 0), wire.MaxRetryDelay)
	case m.RetryBackoffMs > 0:
		return 0
	}
	return DefaultBackoff(failures)
}

// failureCounts estimates how often a message has failed, if the server reports no count.
// DeliveryAttempt alone is too high: it also counts the
// deliveries in which the message was snoozed or waited behind another one. Where a consumer has not seen those, the
// estimate stays too high, which only lengthens the delay.
type failureCounts struct {
	mu       sync.Mutex
	harmless map[position]int // deliveries in which the message did not fail
}

// position identifies a message.
type position struct {
	partitionID string
	offset      int64
}

func (m *Message) position() position { return position{m.PartitionID, m.Offset} }

// maxTracked bounds failureCounts, which cannot know when another process completes a message.
const maxTracked = 100_000

// failed returns the number of the failure that m has just had. first says that m leads its partition in this delivery.
// exact says that the server has reported m.Failures even if it is 0.
func (f *failureCounts) failed(m *Message, first, exact bool) int {
	if exact || m.Failures > 0 {
		return m.Failures + 1
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !first { // a failure moves the cursor to just before its message, so this one has had none
		f.set(m, m.DeliveryAttempt-1)
	}
	return max(m.DeliveryAttempt-f.harmless[m.position()], 1)
}

// returned notes that m goes back to the queue without a failure.
func (f *failureCounts) returned(m *Message) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.set(m, f.harmless[m.position()]+1)
}

func (f *failureCounts) forget(m *Message) {
	if m.DeliveryAttempt > 1 {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.harmless, m.position())
	}
}

func (f *failureCounts) set(m *Message, harmless int) {
	if f.harmless == nil || len(f.harmless) >= maxTracked {
		f.harmless = map[position]int{}
	}
	f.harmless[m.position()] = harmless
}
