package park

// Ready work is divided among the polls that it wakes. Each wakes with one partition or share, and is then in ReadySet.woken. The
// first pop to call ReserveLeases reserves the rest for all of them, one at a time. A poll's part is thus safe however late its
// goroutine runs, even from a worker that has already polled again.

// Candidate is a partition that ReserveLeases has reserved for one lease.
type Candidate struct {
	Partition int64
	Queue     string // as in Reserved
	Segment   int64  // as in Outcome
}

// WantLeases declares that the waiter will call ReserveLeases when it wakes, for up to n leases of batch messages.
func (w *Waiter) WantLeases(n, batch int) {
	w.readySet.queue.mu.Lock()
	defer w.readySet.queue.mu.Unlock()
	w.leases, w.batch = n, int64(batch)
}

// Divided reports whether ready work has been divided between this waiter and another since its last wait began.
func (w *Waiter) Divided() bool {
	w.readySet.queue.mu.Lock()
	defer w.readySet.queue.mu.Unlock()
	return w.divided
}

// ReserveLeases is Reserve for a pop that makes up to n separate claims. It takes the ready partitions in turn, and a shared one
// once for each batch that it is known to hold. Polls that have woken and not yet claimed get equal parts. After
// WantLeases and a wait, it may block briefly; see BeginBurst.
func (w *Waiter) ReserveLeases(n int) []Candidate {
	w.awaitBurst()
	r := w.readySet
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	w.pruneLocked()
	w.joinWokenLocked()
	for r.woken.len > 0 && r.fifo.len > 0 {
		next := r.woken.front.value
		limit := next.leases
		if next == w {
			limit = n
		}
		if len(next.reserved) < limit && next.takeOneLocked() {
			r.woken.rotate()
		} else {
			next.leaveWokenLocked()
		}
	}
	w.leaveWokenLocked()
	all := make([]Candidate, min(n, len(w.reserved)))
	for i, e := range w.reserved[:len(all)] {
		all[i] = Candidate{e.partition, e.queue, e.segment}
	}
	return all
}

// joinWokenLocked includes the waiter in the next division. It must be in no wait list.
func (w *Waiter) joinWokenLocked() {
	woken := &w.readySet.woken
	if w.link.in == woken {
		return
	}
	if woken.len > 0 {
		w.divided, woken.back.value.divided = true, true
	}
	woken.pushBack(&w.link)
}

func (w *Waiter) leaveWokenLocked() {
	if w.link.in == &w.readySet.woken {
		w.link.remove()
	}
}

// takeOneLocked reserves a partition or a share for one lease, and reports whether any was ready.
func (w *Waiter) takeOneLocked() bool {
	switch e := w.nextReadyLocked(); {
	case e == nil:
		return false
	case e.shareSize() == 0:
		w.reserveLocked(e)
	case w.shareLocked(e):
		w.readySet.offerLocked(e, false)
	}
	return true
}

// nextReadyLocked returns the oldest ready partition that the waiter accepts, or nil.
func (w *Waiter) nextReadyLocked() *entry {
	if w.pin != (Pin{}) {
		if e := w.readySet.pinnedLocked(w.pin.ID); e != nil && e.state == ready {
			return e
		}
	} else if first := w.readySet.fifo.front; first != nil {
		return first.value
	}
	return nil
}
