package park

import "github.com/google/uuid"

// Attach sets the value that Expect passes to accept for this waiter. Call it before the first wait.
func (w *Waiter) Attach(poll any) { w.poll = poll }

// Expect announces a push that has not committed yet. For each group with nothing pending on the partition, it calls
// accept with the value attached to the oldest waiter. If accept returns true, that waiter wakes with the partition
// reserved or shared, and must not call Report before the push has ended. accept runs under the queue's mutex and must not block.
//
// Only waiters in Park are considered, because no goroutine is using their attached values.
func (reg *Registry) Expect(tenant uuid.UUID, queue string, partition int64, accept func(poll any) bool) {
	b := reg.find(queueKey{tenant, queue})
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, r := range b.readySets.All() {
		if !r.nothingPendingLocked(partition) {
			continue
		}
		if w := r.oldestWaiterLocked(partition); w != nil && w.parked != nil && w.poll != nil && w.burstLocked() == nil && accept(w.poll) {
			e, _ := r.pushedEntryLocked(queue, partition)
			r.offerLocked(e, false)
			w.leaveWokenLocked() // the push carries its only claim
		}
	}
}

// nothingPendingLocked reports whether the partition has nothing to claim, and no claim in progress. A partition that has been idle for
// long has no entry.
func (r *ReadySet) nothingPendingLocked(partition int64) bool {
	e := r.entries.At(partition)
	if e == nil {
		return r.overflow == nil
	}
	return e.shares == 0 && (e.state == idle || e.awaitsNewJob())
}

// JobStored counts the job at an offset as the share that Expect gave the waiter, so that its announcement wakes no second
// waiter. The push calls it after its commit, while the waiter's owner still waits for the result.
func (w *Waiter) JobStored(offset int64) {
	w.readySet.queue.mu.Lock()
	defer w.readySet.queue.mu.Unlock()
	for _, e := range w.reserved {
		if e.state == idle && e.last < offset {
			e.last, e.base = offset, offset
		}
	}
}
