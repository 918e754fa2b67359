package park

// Ready work is divided among the polls that it wakes. Each wakes with one partition or share, and is then in Ring.woken. The
// first pop to call TakeLeases reserves the rest for all of them, one at a time. A poll's part is thus safe however late its
// goroutine runs, even from a worker that has already polled again.

// Candidate is a partition that TakeLeases has reserved for one lease.
type Candidate struct {
	Partition int64
	Queue     string // as in Hand
	Segment   int64  // as in Outcome
}

// WantLeases declares that the waiter will call TakeLeases when it wakes, for up to n leases of batch messages.
func (t *Ticket) WantLeases(n, batch int) {
	t.ring.queue.mu.Lock()
	defer t.ring.queue.mu.Unlock()
	t.leases, t.batch = n, int64(batch)
}

// Divided reports whether ready work has been divided between this waiter and another since its last wait began.
func (t *Ticket) Divided() bool {
	t.ring.queue.mu.Lock()
	defer t.ring.queue.mu.Unlock()
	return t.divided
}

// TakeLeases is Take for a pop that makes up to n separate claims. It takes the ready partitions in turn, and a shared one
// once for each batch that it is known to hold. Polls that have woken and not yet claimed get equal parts. After
// WantLeases and a wait, it may block briefly; see BeginBurst.
func (t *Ticket) TakeLeases(n int) []Candidate {
	t.awaitBurst()
	r := t.ring
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	t.pruneLocked()
	t.joinWokenLocked()
	for r.woken.len > 0 && r.fifo.len > 0 {
		next := r.woken.front.value
		limit := next.leases
		if next == t {
			limit = n
		}
		if len(next.reserved) < limit && next.takeOneLocked() {
			r.woken.rotate()
		} else {
			next.leaveWokenLocked()
		}
	}
	t.leaveWokenLocked()
	all := make([]Candidate, min(n, len(t.reserved)))
	for i, e := range t.reserved[:len(all)] {
		all[i] = Candidate{e.partition, e.queue, e.segment}
	}
	return all
}

// joinWokenLocked includes the waiter in the next division. It must be in no wait list.
func (t *Ticket) joinWokenLocked() {
	woken := &t.ring.woken
	if t.link.in == woken {
		return
	}
	if woken.len > 0 {
		t.divided, woken.back.value.divided = true, true
	}
	woken.pushBack(&t.link)
}

func (t *Ticket) leaveWokenLocked() {
	if t.link.in == &t.ring.woken {
		t.link.remove()
	}
}

// takeOneLocked reserves a partition or a share for one lease, and reports whether any was ready.
func (t *Ticket) takeOneLocked() bool {
	switch e := t.nextReadyLocked(); {
	case e == nil:
		return false
	case e.shareSize() == 0:
		t.reserveLocked(e)
	case t.shareLocked(e):
		t.ring.offerLocked(e, false)
	}
	return true
}

// nextReadyLocked returns the oldest ready partition that the waiter accepts, or nil.
func (t *Ticket) nextReadyLocked() *entry {
	if t.pin != (Pin{}) {
		if e := t.ring.pinnedLocked(t.pin.ID); e != nil && e.state == ready {
			return e
		}
	} else if first := t.ring.fifo.front; first != nil {
		return first.value
	}
	return nil
}
