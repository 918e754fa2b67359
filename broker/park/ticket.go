package park

import (
	"math"
	"time"
)

// Wake says why a wait ended.
type Wake uint8

const (
	Ready    Wake = iota // a partition is ready, or Hold has enough messages
	Deadline             // the deadline has passed
	Gone                 // the client has hung up
	Drained              // the registry is draining
	Full                 // too many polls are parked
)

// Pin restricts a waiter to one partition. The zero Pin accepts any.
type Pin struct {
	ID   int64
	Name string // with ID 0: a partition that does not exist yet
}

// Ticket is a waiter: the registration of one pop in a ready set. One goroutine at a time owns it, and none while it is
// in Park. The last owner must call Leave.
type Ticket struct {
	ring             *Ring
	pin              Pin
	partitionVersion uint64 // queue.partitionVersion at the last lookup of the pinned partition
	resets           int64  // ring.resets at that lookup
	seq              uint64 // arrival order, assigned by the first wait
	reserved         []*entry
	wakeC            chan Wake  // capacity 1; nil before the first wait that blocks
	burst            burst      // set by the wake-up; see awaitBurst
	waiting          bool       // in a wait list; queue.mu guards this and the fields below
	parked           func(Wake) // the callback of Park
	poll             any        // see Attach
	holding          bool
	divided          bool  // see Divided
	leases           int   // see WantLeases
	batch            int64 // likewise
	need             int64 // in Hold: wake when this many messages are available
	width            int   // in Hold: the most partitions to count
	alarm            alarm
	link             node[*Ticket]
}

// Ring returns the waiter's ready set.
func (t *Ticket) Ring() *Ring { return t.ring }

// Lookup resolves the id of a pinned partition if it is unknown, or if the ready set has become stale since the last
// lookup. It calls find without a lock; find returns 0 if the partition does not exist. A partition created after that
// call began ends the next Wait.
func (t *Ticket) Lookup(find func() (int64, error)) error {
	resets := t.ring.resets.Load()
	if t.pin.Name == "" || t.pin.ID != 0 && t.resets == resets {
		return nil
	}
	b := t.ring.queue
	b.mu.Lock()
	t.partitionVersion = b.partitionVersion
	b.mu.Unlock()
	id, err := find()
	if err != nil {
		return err
	}
	b.mu.Lock()
	t.pin.ID, t.resets = id, resets
	b.mu.Unlock()
	return nil
}

// Unpin forgets the id of a pinned partition that was deleted. The next Lookup resolves its name again.
func (t *Ticket) Unpin() {
	t.ring.queue.mu.Lock()
	defer t.ring.queue.mu.Unlock()
	t.pin.ID = 0
}

// Take reserves ready partitions, oldest first, until the waiter has width of them, and returns all that it has reserved.
// No other waiter gets them before Report, Return or Leave. An empty result means that none is known to be ready; the
// database may already have more.
func (t *Ticket) Take(width int) []int64 { return t.TakeFor(width, math.MaxInt) }

// TakeFor is like Take, but stops once the reserved partitions are known to hold the given number of messages. That
// leaves the others to other pops.
func (t *Ticket) TakeFor(width, messages int) []int64 {
	r := t.ring
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	r.used = time.Now()
	t.pruneLocked()
	if t.pin != (Pin{}) {
		if e := r.pinnedLocked(t.pin.ID); e != nil && e.state == ready {
			t.takeLocked(e)
		}
	} else {
		need := int64(messages)
		for _, e := range t.reserved {
			need -= e.known()
		}
		for len(t.reserved) < width && need > 0 && r.fifo.front != nil {
			need -= r.fifo.front.value.known()
			if !t.takeLocked(r.fifo.front.value) {
				break
			}
		}
	}
	if len(t.reserved) == 0 {
		return nil
	}
	ids := make([]int64, len(t.reserved))
	for i, e := range t.reserved {
		ids[i] = e.partition
	}
	return ids
}

// Hand returns the queue name of each reserved partition, in the order of the last Take. Outside a scope, names may be
// empty.
func (t *Ticket) Hand() []string {
	r := t.ring
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	queues := make([]string, len(t.reserved))
	for i, e := range t.reserved {
		queues[i] = e.queue
	}
	return queues
}

// Segment returns the Outcome.Segment last reported for the first reserved partition.
func (t *Ticket) Segment() int64 {
	t.ring.queue.mu.Lock()
	defer t.ring.queue.mu.Unlock()
	if len(t.reserved) == 0 {
		return 0
	}
	return t.reserved[0].segment
}

// Supply returns the number of ready partitions and of registered waiters, including this one.
func (t *Ticket) Supply() (ready, tickets int) {
	r := t.ring
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	return r.readyCountLocked(), r.tickets
}

func (t *Ticket) reserveLocked(e *entry) {
	e.enterLocked(reserved)
	e.notified, e.owner = false, t
	t.reserved = append(t.reserved, e)
}

// pruneLocked removes the reserved partitions that have been dropped from the ready set.
func (t *Ticket) pruneLocked() {
	live := t.reserved[:0]
	for _, e := range t.reserved {
		if !e.dead {
			live = append(live, e)
		}
	}
	t.reserved = live
}

// Outcome is what a claim found in one reserved partition. Times are on the local clock.
type Outcome struct {
	Kind    Kind
	Until   time.Time // Leased, Foreign: end of the lease; Empty: when delayed messages become visible, or zero
	Last    int64     // Leased, Acked, Empty: the partition's last offset as the claim saw it
	Through int64     // Leased, Acked: the last offset delivered; Empty with Until: the group's cursor
	Full    int64     // Empty with Until: become ready early if new messages bring the backlog to this size; 0: never
	Segment int64     // Leased: base offset of the last segment delivered, where the next claim may continue
	Held    int       // Empty, Shared: the level of a crash suspect that waits for its turn, or 0

	// Shared also uses Last and Segment, and Until for the next end of a lease or a wait.
	Left     int64 // messages that can be claimed now
	MaxBatch int   // the most that one pop gets
	Running  bool  // the partition needs probing, as when the group has live leases on it
}

// Kind classifies an Outcome.
type Kind uint8

const (
	Skipped  Kind = iota // not examined; returns to the front of the FIFO
	Leased               // delivered under a lease
	Acked                // delivered and committed
	Empty                // nothing deliverable
	Foreign              // leased by another consumer
	Vanished             // the partition was deleted
	Shared               // examined, with or without a delivery, and the queue is unordered
)

// earliestRevisit is the shortest time before a leased or delayed partition becomes ready again. Without it, a local
// clock ahead of the database's would cause a busy loop.
const earliestRevisit = 50 * time.Millisecond

// Report ends the reservation and applies a claim's outcomes, which are in the order of the last Take. Partitions without
// an outcome count as Skipped.
func (t *Ticket) Report(outcomes []Outcome) {
	r := t.ring
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	t.endSharesLocked()
	entries := t.reserved
	t.reserved = t.reserved[len(t.reserved):]
	soonest := time.Now().Add(earliestRevisit)
	for i := len(entries) - 1; i >= 0; i-- { // backwards, so that skipped partitions keep their order at the front
		e := entries[i]
		if !e.dead && (i >= len(outcomes) || outcomes[i].Kind == Skipped) {
			t.giveBackLocked(e)
		}
	}
	missedTurn := false // a suspect was refused, but another's lease ended during the claim
	for i, e := range entries {
		if e.dead || i >= len(outcomes) || outcomes[i].Kind == Skipped {
			continue
		}
		missedTurn = missedTurn || outcomes[i].Held > 0 && e.touched.Before(r.turnEnded)
		t.applyLocked(e, outcomes[i], soonest)
		r.reportHeldLocked(e, outcomes[i].Held)
	}
	if missedTurn {
		r.wakeHeldLocked()
	}
	clear(entries)
}

// applyLocked gives e the state that follows from a claim's outcome. It sets no alarm before soonest.
func (t *Ticket) applyLocked(e *entry, o Outcome, soonest time.Time) {
	r := t.ring
	switch o.Kind {
	case Leased:
		e.base, e.last, e.foreign, e.segment = o.Through, max(e.last, o.Last), false, o.Segment
		r.enterUntilLocked(e, leased, later(o.Until, soonest))
	case Acked:
		e.base = o.Through
		e.setLastLocked(o.Last)
		r.idleOrOfferLocked(e, o.Through)
	case Empty:
		if !o.Until.IsZero() {
			e.last = max(e.last, o.Last)
			r.delayForWindowLocked(e, o, later(o.Until, soonest))
			return
		}
		e.base = o.Last
		e.setLastLocked(o.Last)
		r.idleOrOfferLocked(e, o.Last)
	case Foreign:
		e.base, e.foreign = unknown, true
		r.enterUntilLocked(e, leased, later(o.Until, soonest))
	case Vanished:
		r.dropLocked(e)
	case Shared:
		t.reportSharedLocked(e, o, soonest)
	}
}

// setLastLocked sets the last offset from a claim's result. Only a notification that arrived during the claim can be newer.
// Messages announced earlier were committed before the claim, so if it did not see them, they are gone.
func (e *entry) setLastLocked(last int64) {
	if e.notified {
		last = max(last, e.last)
	}
	e.last = last
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// Return ends the reservation after a failed claim. The partitions become ready again after pause, so that the parked
// polls do not all query an unavailable database at once.
func (t *Ticket) Return(pause time.Duration) {
	r := t.ring
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	t.endSharesLocked()
	until := time.Now().Add(pause)
	for _, e := range t.reserved {
		if !e.dead {
			r.enterUntilLocked(e, delayed, until)
		}
	}
	t.reserved = t.reserved[:0]
}

// Leave unregisters the waiter. Its reserved partitions go to other waiters.
func (t *Ticket) Leave() {
	r := t.ring
	b := r.queue
	b.mu.Lock()
	defer b.mu.Unlock()
	t.stopWaitingLocked()
	t.endSharesLocked()
	for i := len(t.reserved) - 1; i >= 0; i-- {
		if e := t.reserved[i]; !e.dead {
			t.giveBackLocked(e)
		}
	}
	t.reserved = nil
	r.tickets--
	r.used = time.Now()
}

// Wait blocks until a partition is ready, the time until passes, gone is closed or the registry drains. gone may be nil.
func (t *Ticket) Wait(until time.Time, gone <-chan struct{}) Wake {
	t.ring.queue.mu.Lock()
	w, waits := t.waitLocked(until)
	if waits {
		t.makeWakeChannelLocked()
	}
	t.ring.queue.mu.Unlock()
	if !waits {
		return w
	}
	return t.sleep(gone)
}

// Park is Wait without a goroutine. If there is no need to wait, it returns the reason and false. Otherwise it returns
// true, and wake is later called once, in a new goroutine, with the reason that the wait ended.
func (t *Ticket) Park(until time.Time, wake func(Wake)) (w Wake, parked bool) {
	t.ring.queue.mu.Lock()
	defer t.ring.queue.mu.Unlock()
	if w, parked = t.waitLocked(until); parked {
		t.parked = wake
	}
	return w, parked
}

// Abandon ends a Park with Gone, and otherwise does nothing. Any goroutine may call it.
func (t *Ticket) Abandon() {
	t.ring.queue.mu.Lock()
	defer t.ring.queue.mu.Unlock()
	if t.parked != nil {
		t.wakeLocked(Gone)
	}
}

// waitLocked adds the waiter to its wait list, or returns why it need not wait.
func (t *Ticket) waitLocked(until time.Time) (w Wake, waits bool) {
	reg := t.ring.queue.registry
	t.pruneLocked()
	switch {
	case reg.draining.Load():
		return Drained, false
	case len(t.reserved) > 0 || t.readyLocked():
		return Ready, false
	case !time.Now().Before(until):
		return Deadline, false
	case !reg.waits.enter(t.ring.queue.key.tenant, t):
		return Full, false
	}
	if t.seq == 0 {
		t.seq = reg.seq.Add(1)
	}
	t.leaveWokenLocked()
	t.divided = false
	t.enqueueLocked()
	reg.timers.set(&t.alarm, until)
	return Ready, true
}

// makeWakeChannelLocked creates the channel that wakes a blocked waiter.
func (t *Ticket) makeWakeChannelLocked() {
	if t.wakeC == nil {
		t.wakeC = make(chan Wake, 1)
	}
}

// Hold keeps the reserved partitions and blocks until need messages are available in at most width partitions, including
// the reserved ones. Like Wait, it also ends at until, on a hang-up or on a drain.
func (t *Ticket) Hold(need, width int, until time.Time, gone <-chan struct{}) Wake {
	r := t.ring
	reg := r.queue.registry
	r.queue.mu.Lock()
	t.need, t.width = int64(need), width
	t.pruneLocked()
	switch {
	case reg.draining.Load():
		r.queue.mu.Unlock()
		return Drained
	case len(t.reserved) == 0 || t.availableLocked() >= t.need:
		r.queue.mu.Unlock()
		return Ready
	case !time.Now().Before(until):
		r.queue.mu.Unlock()
		return Deadline
	}
	reg.waits.count.Add(1)
	t.waiting, t.holding = true, true
	t.leaveWokenLocked()
	r.holders.pushBack(&t.link)
	t.makeWakeChannelLocked()
	reg.timers.set(&t.alarm, until)
	r.queue.mu.Unlock()
	return t.sleep(gone)
}

// Rest backs off for d without accepting partitions, for example while the database is unavailable. It returns Deadline
// after d or at until, whichever comes first.
func (t *Ticket) Rest(d time.Duration, until time.Time, gone <-chan struct{}) Wake {
	r := t.ring
	reg := r.queue.registry
	r.queue.mu.Lock()
	if reg.draining.Load() {
		r.queue.mu.Unlock()
		return Drained
	}
	if end := time.Now().Add(d); end.Before(until) {
		until = end
	}
	reg.waits.count.Add(1)
	t.need, t.width = math.MaxInt64, 0
	t.waiting, t.holding = true, true
	t.leaveWokenLocked()
	r.holders.pushBack(&t.link)
	t.makeWakeChannelLocked()
	reg.timers.set(&t.alarm, until)
	r.queue.mu.Unlock()
	return t.sleep(gone)
}

func (t *Ticket) sleep(gone <-chan struct{}) Wake {
	select {
	case w := <-t.wakeC:
		return w
	case <-gone:
	}
	t.ring.queue.mu.Lock()
	t.stopWaitingLocked()
	t.ring.queue.mu.Unlock()
	select {
	case <-t.wakeC: // woken at the same time; Leave passes on any partition that it was given
	default:
	}
	return Gone
}

// readyLocked reports whether the pop has work: a partition to take, a ready set to reload or a name to look up.
func (t *Ticket) readyLocked() bool {
	if t.ring.stale {
		return true
	}
	if t.pin == (Pin{}) {
		return t.ring.fifo.len > 0
	}
	if t.pin.ID == 0 {
		return t.partitionVersion != t.ring.queue.partitionVersion
	}
	e := t.ring.pinnedLocked(t.pin.ID)
	return e != nil && e.state == ready
}

func (t *Ticket) availableLocked() (n int64) {
	for _, e := range t.reserved {
		n += e.available()
	}
	free := t.width - len(t.reserved)
	for l := t.ring.fifo.front; l != nil && free > 0; l, free = l.next, free-1 {
		n += l.value.available()
	}
	return n
}

func (t *Ticket) checkHoldLocked() {
	if t.availableLocked() >= t.need {
		t.wakeLocked(Ready)
	}
}

func (t *Ticket) enqueueLocked() {
	t.waiting = true
	r := t.ring
	switch {
	case t.pin == (Pin{}):
		insertBySeq(&r.waiters, t)
	case t.pin.ID == 0:
		if r.pinnedByName == nil {
			r.pinnedByName = map[string][]*Ticket{}
		}
		r.pinnedByName[t.pin.Name] = append(r.pinnedByName[t.pin.Name], t)
	default:
		l := r.pinned[t.pin.ID]
		if l == nil {
			l = &list[*Ticket]{}
			if r.pinned == nil {
				r.pinned = map[int64]*list[*Ticket]{}
			}
			r.pinned[t.pin.ID] = l
		}
		insertBySeq(l, t)
	}
}

// insertBySeq inserts in arrival order, so that a poll that woke and got nothing keeps its position. For a new waiter,
// the search from the back takes one step.
func insertBySeq(l *list[*Ticket], t *Ticket) {
	at := l.back
	for at != nil && at.value.seq > t.seq {
		at = at.prev
	}
	switch {
	case at == nil:
		l.pushFront(&t.link)
	case at == l.back:
		l.pushBack(&t.link)
	default:
		n := &t.link
		n.in, n.prev, n.next = l, at, at.next
		at.next.prev, at.next = n, n
		l.len++
	}
}

// stopWaitingLocked removes the waiter from its wait list and cancels its alarm.
func (t *Ticket) stopWaitingLocked() {
	if !t.waiting {
		return
	}
	r := t.ring
	t.waiting, t.holding = false, false
	switch {
	case t.link.in != nil:
		l := t.link.in
		t.link.remove()
		if l.len == 0 && l == r.pinned[t.pin.ID] {
			delete(r.pinned, t.pin.ID)
		}
	default:
		rest := r.pinnedByName[t.pin.Name]
		for i, u := range rest {
			if u == t {
				rest[i] = rest[len(rest)-1]
				rest = rest[:len(rest)-1]
				break
			}
		}
		if len(rest) == 0 {
			delete(r.pinnedByName, t.pin.Name)
		} else {
			r.pinnedByName[t.pin.Name] = rest
		}
	}
	reg := r.queue.registry
	reg.timers.clear(&t.alarm)
	reg.waits.leave(t)
}

// wakeLocked ends the wait, if there is one.
func (t *Ticket) wakeLocked(w Wake) {
	if !t.waiting {
		return
	}
	t.stopWaitingLocked()
	if w == Ready {
		t.ring.queue.registry.wakes.Add(1)
		if t.leases > 1 {
			t.joinWokenLocked()
			t.burst = t.burstLocked()
		}
	}
	if wake := t.parked; wake != nil {
		t.parked = nil
		go wake(w)
		return
	}
	t.wakeC <- w // capacity 1, and one wake per wait
}

// due is called when the waiter's alarm fires: its deadline has passed.
func (t *Ticket) due(now time.Time) {
	b := t.ring.queue
	b.mu.Lock()
	defer b.mu.Unlock()
	if t.waiting && !t.alarm.at.After(now) && !b.registry.timers.isSet(&t.alarm) {
		t.wakeLocked(Deadline)
	}
}
