package park

// An ack that asks for the next batch may lease its own partitions again in the commit that releases them. The ready set
// keeps them as leased throughout, so nothing has to be undone if the ack fails.

// Prepared reports whether Prepare would return at once.
func (r *ReadySet) Prepared(epoch int64) bool { return r.epoch.Load() == epoch }

// MayRetake reports whether the waiter may claim a partition in the commit that acks it up to offset through. That
// requires that this broker's lease ends at that offset, more messages follow, and no poll waits for them. segment is as
// in Outcome.
func (w *Waiter) MayRetake(partition, through int64) (segment int64, ok bool) {
	r := w.readySet
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	e := r.entries.At(partition)
	if e == nil || e.state != leased || e.base != through || e.last <= through || r.oldestWaiterLocked(partition) != nil {
		return 0, false
	}
	return e.segment, w.pin == (Pin{}) || w.pin.ID == partition
}

// Retake reserves partitions that were leased again, so that Report can update them. The waiter must have none reserved.
// If any of them is no longer in the leased state, it reserves none, and the next claim or ack corrects the ready set.
func (w *Waiter) Retake(partitions []int64) {
	r := w.readySet
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	for _, id := range partitions {
		if e := r.entries.At(id); e == nil || e.state != leased {
			return
		}
	}
	for _, id := range partitions {
		w.reserveLocked(r.entries.At(id))
	}
}
