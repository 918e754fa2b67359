package park

import (
	"slices"
	"time"

	"github.com/google/uuid"
)

// A push to several partitions may take several commits. If the waiting polls left with the first, whichever worker polled
// again first would get all the rest. A poll that wants several leases therefore waits for the push to end before it claims.

// maxBurstWait is how long polls wait for a push, which may be stuck on one locked partition.
const maxBurstWait = 500 * time.Millisecond

// burst is closed when polls need no longer wait for its push.
type burst chan struct{}

// BeginBurst announces a push to several partitions of a queue. Call end when it has finished.
func (reg *Registry) BeginBurst(tenant uuid.UUID, queue string) (end func()) {
	var queues []*queueState
	var bursts []burst
	reg.withQueueAndScopes(queueKey{tenant, queue}, func(b *queueState) {
		u := make(burst)
		b.bursts, queues, bursts = append(b.bursts, u), append(queues, b), append(bursts, u)
	})
	return func() {
		for i, b := range queues {
			b.endBurst(bursts[i])
		}
	}
}

func (b *queueState) endBurst(u burst) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if i := slices.Index(b.bursts, u); i >= 0 {
		b.bursts = slices.Delete(b.bursts, i, i+1)
		close(u)
	}
}

// burstLocked returns the push to wait for if the waiter wakes now, or nil. That is the oldest, so that a poll on a busy queue
// does not wait for the pushes behind the one that woke it.
func (w *Waiter) burstLocked() burst {
	if all := w.readySet.queue.bursts; len(all) > 0 && w.leases > 1 && w.pin == (Pin{}) {
		return all[0]
	}
	return nil
}

// awaitBurst waits for the push that was in progress when the waiter woke.
func (w *Waiter) awaitBurst() {
	if w.burst == nil {
		return
	}
	select {
	case <-w.burst:
	case <-time.After(maxBurstWait):
		w.readySet.queue.endBurst(w.burst)
	}
	w.burst = nil
}
