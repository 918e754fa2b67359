package park

import "github.com/google/uuid"

// Attach names the ticket's poll to Expect. Call it before the first wait.
func (t *Ticket) Attach(poll any) { t.poll = poll }

// Expect announces a push that is not committed yet. For each group that has nothing pending on the partition, it calls
// accept with what the longest waiter has attached. If accept agrees, that waiter wakes with the partition in hand, and
// must not report on it before the push has ended. accept runs under the queue's mutex and must not block.
//
// Only tickets in Park are offered, since no goroutine uses their polls.
func (reg *Registry) Expect(tenant uuid.UUID, queue string, partition int64, accept func(poll any) bool) {
	b := reg.find(boardKey{tenant, queue})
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
		if t := r.eldestLocked(partition); t != nil && t.parked != nil && t.poll != nil && accept(t.poll) {
			r.offerLocked(e, false)
		}
	}
}
