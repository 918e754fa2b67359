package park

import "github.com/google/uuid"

// Attach sets the value that Expect passes to accept for this waiter. Call it before the first wait.
func (t *Ticket) Attach(poll any) { t.poll = poll }

// Expect announces a push that has not committed yet. For each group with nothing pending on the partition, it calls
// accept with the value attached to the oldest waiter. If accept returns true, that waiter wakes with the partition
// reserved, and must not call Report before the push has ended. accept runs under the queue's mutex and must not block.
//
// Only waiters in Park are considered, because no goroutine is using their attached values.
func (reg *Registry) Expect(tenant uuid.UUID, queue string, partition int64, accept func(poll any) bool) {
	b := reg.find(queueKey{tenant, queue})
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, r := range b.rings.All() {
		e := r.entries.At(partition)
		if e == nil || e.state != idle {
			continue
		}
		if t := r.oldestWaiterLocked(partition); t != nil && t.parked != nil && t.poll != nil && t.burstLocked() == nil && accept(t.poll) {
			r.offerLocked(e, false)
			t.leaveWokenLocked() // the push carries its only claim
		}
	}
}
