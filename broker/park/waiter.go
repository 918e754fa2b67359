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

// Waiter is a waiter: the registration of one pop in a ready set. One goroutine at a time owns it, and none while it is
// in Park. The last owner must call Leave.
type Waiter struct {
	readySet         *ReadySet
	pin              Pin
	partitionVersion uint64 // queue.partitionVersion at the last lookup of the pinned partition
	resets           int64  // readySet.resets at that lookup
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
	link             node[*Waiter]
}

// ReadySet returns the waiter's ready set.
func (w *Waiter) ReadySet() *ReadySet { return w.readySet }

// Lookup resolves the id of a pinned partition if it is unknown, or if the ready set has become stale since the last
// lookup. It calls find without a lock; find returns 0 if the partition does not exist. A partition created after that
// call began ends the next Wait.
func (w *Waiter) Lookup(find func() (int64, error)) error {
	resets := w.readySet.resets.Load()
	if w.pin.Name == "" || w.pin.ID != 0 && w.resets == resets {
		return nil
	}
	b := w.readySet.queue
	b.mu.Lock()
	w.partitionVersion = b.partitionVersion
	b.mu.Unlock()
	id, err := find()
	if err != nil {
		return err
	}
	b.mu.Lock()
	w.pin.ID, w.resets = id, resets
	b.mu.Unlock()
	return nil
}

// Unpin forgets the id of a pinned partition that was deleted. The next Lookup resolves its name again.
func (w *Waiter) Unpin() {
	w.readySet.queue.mu.Lock()
	defer w.readySet.queue.mu.Unlock()
	w.pin.ID = 0
}

// Reserve reserves ready partitions, oldest first, until the waiter has width of them, and returns all that it has reserved.
// No other waiter gets them before Report, Return or Leave, unless they are shared (shared.go). An empty result means that none is
// known to be ready; the database may already have more.
func (w *Waiter) Reserve(width int) []int64 { return w.ReserveFor(width, math.MaxInt) }

// ReserveFor is like Reserve, but stops once the reserved partitions are known to hold the given number of messages. That
// leaves the others to other pops.
func (w *Waiter) ReserveFor(width, messages int) []int64 {
	r := w.readySet
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	r.used = time.Now()
	w.pruneLocked()
	if w.pin != (Pin{}) {
		if e := r.pinnedLocked(w.pin.ID); e != nil && e.state == ready {
			w.takeLocked(e)
		}
	} else {
		need := int64(messages)
		for _, e := range w.reserved {
			need -= e.known()
		}
		for len(w.reserved) < width && need > 0 && r.fifo.front != nil {
			need -= r.fifo.front.value.known()
			if !w.takeLocked(r.fifo.front.value) {
				break
			}
		}
	}
	if len(w.reserved) == 0 {
		return nil
	}
	ids := make([]int64, len(w.reserved))
	for i, e := range w.reserved {
		ids[i] = e.partition
	}
	return ids
}

// Reserved returns the queue name of each reserved partition, in the order of the last Reserve. Outside a scope, names may be
// empty.
func (w *Waiter) Reserved() []string {
	r := w.readySet
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	queues := make([]string, len(w.reserved))
	for i, e := range w.reserved {
		queues[i] = e.queue
	}
	return queues
}

// Segment returns the Outcome.Segment last reported for the first reserved partition.
func (w *Waiter) Segment() int64 {
	w.readySet.queue.mu.Lock()
	defer w.readySet.queue.mu.Unlock()
	if len(w.reserved) == 0 {
		return 0
	}
	return w.reserved[0].segment
}

// Supply returns the number of ready partitions and of registered waiters, including this one.
func (w *Waiter) Supply() (ready, joined int) {
	r := w.readySet
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	return r.readyCountLocked(), r.joined
}

func (w *Waiter) reserveLocked(e *entry) {
	e.enterLocked(reserved)
	e.notified, e.owner = false, w
	w.reserved = append(w.reserved, e)
}

// pruneLocked removes the reserved partitions that have been dropped from the ready set.
func (w *Waiter) pruneLocked() {
	live := w.reserved[:0]
	for _, e := range w.reserved {
		if !e.dead {
			live = append(live, e)
		}
	}
	w.reserved = live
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

// Report ends the reservation and applies a claim's outcomes, which are in the order of the last Reserve. Partitions without
// an outcome count as Skipped.
func (w *Waiter) Report(outcomes []Outcome) {
	r := w.readySet
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	w.endSharesLocked()
	entries := w.reserved
	w.reserved = w.reserved[len(w.reserved):]
	soonest := time.Now().Add(earliestRevisit)
	for i := len(entries) - 1; i >= 0; i-- { // backwards, so that skipped partitions keep their order at the front
		e := entries[i]
		if !e.dead && (i >= len(outcomes) || outcomes[i].Kind == Skipped) {
			w.giveBackLocked(e)
		}
	}
	missedTurn := false // a suspect was refused, but another's lease ended during the claim
	for i, e := range entries {
		if e.dead || i >= len(outcomes) || outcomes[i].Kind == Skipped {
			continue
		}
		missedTurn = missedTurn || outcomes[i].Held > 0 && e.touched.Before(r.turnEnded)
		w.applyLocked(e, outcomes[i], soonest)
		r.reportHeldLocked(e, outcomes[i].Held)
	}
	if missedTurn {
		r.wakeHeldLocked()
	}
	clear(entries)
}

// applyLocked gives e the state that follows from a claim's outcome. It sets no alarm before soonest.
func (w *Waiter) applyLocked(e *entry, o Outcome, soonest time.Time) {
	r := w.readySet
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
		w.reportSharedLocked(e, o, soonest)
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
func (w *Waiter) Return(pause time.Duration) {
	r := w.readySet
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	w.endSharesLocked()
	until := time.Now().Add(pause)
	for _, e := range w.reserved {
		if !e.dead {
			r.enterUntilLocked(e, delayed, until)
		}
	}
	w.reserved = w.reserved[:0]
}

// Leave unregisters the waiter. Its reserved partitions go to other waiters.
func (w *Waiter) Leave() {
	r := w.readySet
	b := r.queue
	b.mu.Lock()
	defer b.mu.Unlock()
	w.stopWaitingLocked()
	w.endSharesLocked()
	for i := len(w.reserved) - 1; i >= 0; i-- {
		if e := w.reserved[i]; !e.dead {
			w.giveBackLocked(e)
		}
	}
	w.reserved = nil
	r.joined--
	r.used = time.Now()
}

// Wait blocks until a partition is ready, the time until passes, gone is closed or the registry drains. gone may be nil.
func (w *Waiter) Wait(until time.Time, gone <-chan struct{}) Wake {
	w.readySet.queue.mu.Lock()
	wake, waits := w.waitLocked(until)
	if waits {
		w.makeWakeChannelLocked()
	}
	w.readySet.queue.mu.Unlock()
	if !waits {
		return wake
	}
	return w.sleep(gone)
}

// Park is Wait without a goroutine. If there is no need to wait, it returns the reason and false. Otherwise it returns
// true, and resume is later called once, in a new goroutine, with the reason that the wait ended.
func (w *Waiter) Park(until time.Time, resume func(Wake)) (wake Wake, parked bool) {
	w.readySet.queue.mu.Lock()
	defer w.readySet.queue.mu.Unlock()
	if wake, parked = w.waitLocked(until); parked {
		w.parked = resume
	}
	return wake, parked
}

// Abandon ends a Park with Gone, and otherwise does nothing. Any goroutine may call it.
func (w *Waiter) Abandon() {
	w.readySet.queue.mu.Lock()
	defer w.readySet.queue.mu.Unlock()
	if w.parked != nil {
		w.wakeLocked(Gone)
	}
}

// waitLocked adds the waiter to its wait list, or returns why it need not wait.
func (w *Waiter) waitLocked(until time.Time) (wake Wake, waits bool) {
	reg := w.readySet.queue.registry
	w.pruneLocked()
	switch {
	case reg.draining.Load():
		return Drained, false
	case len(w.reserved) > 0 || w.readyLocked():
		return Ready, false
	case !time.Now().Before(until):
		return Deadline, false
	case !reg.waits.enter(w.readySet.queue.key.tenant, w):
		return Full, false
	}
	if w.seq == 0 {
		w.seq = reg.seq.Add(1)
	}
	w.leaveWokenLocked()
	w.divided = false
	w.enqueueLocked()
	reg.timers.set(&w.alarm, until)
	return Ready, true
}

// makeWakeChannelLocked creates the channel that wakes a blocked waiter.
func (w *Waiter) makeWakeChannelLocked() {
	if w.wakeC == nil {
		w.wakeC = make(chan Wake, 1)
	}
}

// Hold keeps the reserved partitions and blocks until need messages are available in at most width partitions, including
// the reserved ones. Like Wait, it also ends at until, on a hang-up or on a drain.
func (w *Waiter) Hold(need, width int, until time.Time, gone <-chan struct{}) Wake {
	r := w.readySet
	reg := r.queue.registry
	r.queue.mu.Lock()
	w.need, w.width = int64(need), width
	w.pruneLocked()
	switch {
	case reg.draining.Load():
		r.queue.mu.Unlock()
		return Drained
	case len(w.reserved) == 0 || w.availableLocked() >= w.need:
		r.queue.mu.Unlock()
		return Ready
	case !time.Now().Before(until):
		r.queue.mu.Unlock()
		return Deadline
	}
	reg.waits.count.Add(1)
	w.waiting, w.holding = true, true
	w.leaveWokenLocked()
	r.holders.pushBack(&w.link)
	w.makeWakeChannelLocked()
	reg.timers.set(&w.alarm, until)
	r.queue.mu.Unlock()
	return w.sleep(gone)
}

// Rest backs off for d without accepting partitions, for example while the database is unavailable. It returns Deadline
// after d or at until, whichever comes first.
func (w *Waiter) Rest(d time.Duration, until time.Time, gone <-chan struct{}) Wake {
	r := w.readySet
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
	w.need, w.width = math.MaxInt64, 0
	w.waiting, w.holding = true, true
	w.leaveWokenLocked()
	r.holders.pushBack(&w.link)
	w.makeWakeChannelLocked()
	reg.timers.set(&w.alarm, until)
	r.queue.mu.Unlock()
	return w.sleep(gone)
}

func (w *Waiter) sleep(gone <-chan struct{}) Wake {
	select {
	case wake := <-w.wakeC:
		return wake
	case <-gone:
	}
	w.readySet.queue.mu.Lock()
	w.stopWaitingLocked()
	w.readySet.queue.mu.Unlock()
	select {
	case <-w.wakeC: // woken at the same time; Leave passes on any partition that it was given
	default:
	}
	return Gone
}

// readyLocked reports whether the pop has work: a partition to take, a ready set to reload or a name to look up.
func (w *Waiter) readyLocked() bool {
	if w.readySet.stale {
		return true
	}
	if w.pin == (Pin{}) {
		return w.readySet.fifo.len > 0
	}
	if w.pin.ID == 0 {
		return w.partitionVersion != w.readySet.queue.partitionVersion
	}
	e := w.readySet.pinnedLocked(w.pin.ID)
	return e != nil && e.state == ready
}

func (w *Waiter) availableLocked() (n int64) {
	for _, e := range w.reserved {
		n += e.available()
	}
	free := w.width - len(w.reserved)
	for l := w.readySet.fifo.front; l != nil && free > 0; l, free = l.next, free-1 {
		n += l.value.available()
	}
	return n
}

func (w *Waiter) checkHoldLocked() {
	if w.availableLocked() >= w.need {
		w.wakeLocked(Ready)
	}
}

func (w *Waiter) enqueueLocked() {
	w.waiting = true
	r := w.readySet
	switch {
	case w.pin == (Pin{}):
		insertBySeq(&r.waiters, w)
	case w.pin.ID == 0:
		if r.pinnedByName == nil {
			r.pinnedByName = map[string][]*Waiter{}
		}
		r.pinnedByName[w.pin.Name] = append(r.pinnedByName[w.pin.Name], w)
	default:
		l := r.pinned[w.pin.ID]
		if l == nil {
			l = &list[*Waiter]{}
			if r.pinned == nil {
				r.pinned = map[int64]*list[*Waiter]{}
			}
			r.pinned[w.pin.ID] = l
		}
		insertBySeq(l, w)
	}
}

// insertBySeq inserts in arrival order, so that a poll that woke and got nothing keeps its position. For a new waiter,
// the search from the back takes one step.
func insertBySeq(l *list[*Waiter], w *Waiter) {
	at := l.back
	for at != nil && at.value.seq > w.seq {
		at = at.prev
	}
	switch {
	case at == nil:
		l.pushFront(&w.link)
	case at == l.back:
		l.pushBack(&w.link)
	default:
		n := &w.link
		n.in, n.prev, n.next = l, at, at.next
		at.next.prev, at.next = n, n
		l.len++
	}
}

// stopWaitingLocked removes the waiter from its wait list and cancels its alarm.
func (w *Waiter) stopWaitingLocked() {
	if !w.waiting {
		return
	}
	r := w.readySet
	w.waiting, w.holding = false, false
	switch {
	case w.link.in != nil:
		l := w.link.in
		w.link.remove()
		if l.len == 0 && l == r.pinned[w.pin.ID] {
			delete(r.pinned, w.pin.ID)
		}
	default:
		rest := r.pinnedByName[w.pin.Name]
		for i, u := range rest {
			if u == w {
				rest[i] = rest[len(rest)-1]
				rest = rest[:len(rest)-1]
				break
			}
		}
		if len(rest) == 0 {
			delete(r.pinnedByName, w.pin.Name)
		} else {
			r.pinnedByName[w.pin.Name] = rest
		}
	}
	reg := r.queue.registry
	reg.timers.clear(&w.alarm)
	reg.waits.leave(w)
}

// wakeLocked ends the wait, if there is one.
func (w *Waiter) wakeLocked(wake Wake) {
	if !w.waiting {
		return
	}
	w.stopWaitingLocked()
	if wake == Ready {
		w.readySet.queue.registry.wakes.Add(1)
		if w.leases > 1 {
			w.joinWokenLocked()
			w.burst = w.burstLocked()
		}
	}
	if resume := w.parked; resume != nil {
		w.parked = nil
		go resume(wake)
		return
	}
	w.wakeC <- wake // capacity 1, and one wake per wait
}

// due is called when the waiter's alarm fires: its deadline has passed.
func (w *Waiter) due(now time.Time) {
	b := w.readySet.queue
	b.mu.Lock()
	defer b.mu.Unlock()
	if w.waiting && !w.alarm.at.After(now) && !b.registry.timers.isSet(&w.alarm) {
		w.wakeLocked(Deadline)
	}
}
