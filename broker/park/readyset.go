package park

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/broker/internal/small"
)

type state uint8

const (
	idle     state = iota // nothing known to be pending
	ready                 // in the FIFO, available to any pop
	reserved              // reserved by one waiter
	leased                // leased by this or another broker, until its alarm
	delayed               // pending, but not deliverable before its alarm
)

// entry is the state of one partition in a ready set.
type entry struct {
	readySet  *ReadySet
	queue     string
	partition int64
	state     state
	notified  bool  // new messages were announced while it was reserved
	dead      bool  // dropped from the ready set; reports about it are ignored
	foreign   bool  // leased by another broker
	recount   bool  // a report's count was lowered, so one more claim must follow the last share
	shares    int32 // given to waiters that have not reported yet
	promised  int64 // the messages in those shares
	last      int64 // highest known offset, or -1
	full      int64 // if delayed or leased: becomes ready early at this many messages; 0: never
	base      int64 // offset of the group's cursor or of the end of its lease, or unknown
	segment   int64 // see Outcome.Segment
	maxBatch  int64 // see Outcome.MaxBatch; 0 unless reported as shared
	owner     *Waiter
	touched   time.Time // time of the last state change
	alarm     alarm
	link      node[*entry]
}

// unknown is the base of an entry whose cursor has not been seen.
const unknown = math.MinInt64

// unknownCount is the message count assumed for such an entry: enough to fill any batch.
const unknownCount = math.MaxInt32

func (e *entry) available() int64 {
	if e.base == unknown {
		return unknownCount
	}
	return max(0, e.last-e.base)
}

// known is like available, but never overestimates.
func (e *entry) known() int64 {
	if e.base == unknown {
		return 0
	}
	return e.available()
}

// ReadySet is the ready set of one consumer group of a queue: the partitions that may have messages for it, and its waiters.
type ReadySet struct {
	queue *queueState
	group string

	prepare    sync.Mutex   // held during a scan of the database
	epoch      atomic.Int64 // of the last successful Prepare, or 0
	resets     atomic.Int64 // how often the set has become stale
	grown      atomic.Int64 // the scope generation that has been loaded
	maxBatch   atomic.Int64 // see SetShared
	conflating atomic.Bool  // the group conflates
	claims     atomic.Int64 // see Yield
	yield      atomic.Int64 // messages per claimed partition, in 1/1024
	memory     atomic.Int64 // see ExpectedBytes
	delay      atomic.Int64 // the queue's delayedProcessing, for Suspects

	// The fields below are guarded by queue.mu.
	entries      small.Map[int64, *entry]
	fifo         list[*entry]
	overflow     *overflow // nil unless the FIFO is full
	leased       list[*entry]
	waiters      list[*Waiter]            // wait for any partition
	pinned       map[int64]*list[*Waiter] // wait for one partition
	pinnedByName map[string][]*Waiter     // wait for a partition that does not exist yet
	holders      list[*Waiter]            // in Hold or Rest
	woken        list[*Waiter]            // about to call ReserveLeases
	held         map[*entry]int           // see Outcome.Held
	turnEnded    time.Time                // of the last WakeHeld
	joined       int
	used         time.Time // time of the last Join, Reserve or Leave
	stale        bool      // invalidated since the last Prepare began
}

func newReadySet(b *queueState, group string) *ReadySet {
	return &ReadySet{queue: b, group: group}
}

// entryLocked returns the entry of a partition, and creates it if necessary.
func (r *ReadySet) entryLocked(queue string, partition int64) (e *entry, isNew bool) {
	if e := r.entries.At(partition); e != nil {
		return e, false
	}
	e = &entry{readySet: r, queue: queue, partition: partition, last: -1, base: unknown}
	e.alarm = alarm{index: -1, owner: e}
	e.link.value = e
	r.entries.Put(partition, e)
	return e, true
}

// pushedEntryLocked is entryLocked for a push. A new partition may be one that a poll awaits by name.
func (r *ReadySet) pushedEntryLocked(queue string, partition int64) (e *entry, isNew bool) {
	if e, isNew = r.entryLocked(queue, partition); isNew {
		r.queue.partitionVersion++
		if len(r.pinnedByName) > 0 {
			r.queue.unknownPartition = true
			r.queue.setProbedLocked(true)
		}
	}
	return e, isNew
}

func (r *ReadySet) notifyLocked(queue string, partition, last, count int64) {
	if r.overflow.raise(partition, last) {
		return
	}
	e, isNew := r.pushedEntryLocked(queue, partition)
	if last <= e.last && !isNew {
		return // already known
	}
	e.last = last
	if e.state == idle && e.base == unknown && count > 0 {
		e.base = last - count // nothing was pending before
	}
	switch e.state {
	case idle:
		r.offerLocked(e, false)
	case reserved:
		e.notified = true
		if w := e.owner; w.holding {
			w.checkHoldLocked()
		}
	case ready:
		r.checkHoldersLocked()
	case delayed, leased:
		if e.full > 0 && e.available() >= e.full {
			r.offerLocked(e, false)
		}
	}
}

// delayForWindowLocked delays e until the given time, or until enough messages have arrived to fill the queue's window buffer. If
// the claim already saw that many, something else holds them back, and only the time applies.
func (r *ReadySet) delayForWindowLocked(e *entry, o Outcome, until time.Time) {
	r.enterUntilLocked(e, delayed, until)
	if o.Full <= 0 || o.Last-o.Through >= o.Full {
		return
	}
	e.base = o.Through
	if e.full = o.Full; e.available() >= e.full {
		r.offerLocked(e, false)
	}
}

// enterLocked sets the state of e, after removing it from its list and canceling its alarm.
func (e *entry) enterLocked(s state) {
	e.link.remove()
	e.readySet.queue.registry.timers.clear(&e.alarm)
	was := e.state
	e.state, e.owner, e.full, e.touched = s, nil, 0, time.Now()
	if was == ready {
		e.readySet.refillLocked()
	}
}

// offerLocked gives e to the oldest waiter, or adds it to the FIFO if there is none.
func (r *ReadySet) offerLocked(e *entry, front bool) {
	e.notified = false
	if e.shareSize() > 0 && r.offerSharesLocked(e) {
		return
	}
	w := r.oldestWaiterLocked(e.partition)
	if w == nil && !front && r.fifo.len >= maxReady && e.shares == 0 {
		r.spillLocked(e)
		return
	}
	if w == nil {
		e.enterLocked(ready)
		if front {
			r.fifo.pushFront(&e.link)
		} else {
			r.fifo.pushBack(&e.link)
		}
		r.checkHoldersLocked()
		return
	}
	e.enterLocked(reserved)
	e.owner = w
	w.reserved = append(w.reserved, e)
	w.wakeLocked(Ready)
}

// oldestWaiterLocked returns the oldest waiter that accepts the partition, or nil.
func (r *ReadySet) oldestWaiterLocked(partition int64) *Waiter {
	var w *Waiter
	if n := r.waiters.front; n != nil {
		w = n.value
	}
	if l := r.pinned[partition]; l != nil && l.front != nil {
		if p := l.front.value; w == nil || p.seq < w.seq {
			w = p
		}
	}
	return w
}

func (r *ReadySet) checkHoldersLocked() {
	for n := r.holders.front; n != nil; {
		next := n.next
		n.value.checkHoldLocked()
		n = next
	}
}

// idleOrOfferLocked makes e idle, or ready if it has messages after offset seen.
func (r *ReadySet) idleOrOfferLocked(e *entry, seen int64) {
	if e.last > seen {
		r.offerLocked(e, false)
		return
	}
	if r.entries.Len() > maxEntries && e.shares == 0 {
		r.dropLocked(e)
		return
	}
	e.last, e.notified = seen, false
	e.enterLocked(idle)
}

// enterUntilLocked puts e in state s until the given time.
func (r *ReadySet) enterUntilLocked(e *entry, s state, until time.Time) {
	e.enterLocked(s)
	if s == leased {
		r.leased.pushBack(&e.link)
		r.queue.setProbedLocked(true)
	}
	r.queue.registry.timers.set(&e.alarm, until)
}

// due is called when the alarm of e fires: its lease has expired or its delay has passed.
func (e *entry) due(now time.Time) {
	b := e.readySet.queue
	b.mu.Lock()
	defer b.mu.Unlock()
	if e.dead || e.state != leased && e.state != delayed || e.alarm.at.After(now) || b.registry.timers.isSet(&e.alarm) {
		return // its state changed after the alarm fired
	}
	if e.state == leased {
		e.base = unknown // what was leased is pending again
	}
	e.readySet.offerLocked(e, false)
}

func (r *ReadySet) dropLocked(e *entry) {
	e.enterLocked(idle)
	e.dead = true
	delete(r.held, e)
	r.entries.Delete(e.partition)
}

// resetLocked drops all partitions and keeps the waiters.
func (r *ReadySet) resetLocked() {
	r.overflow = nil
	for _, e := range r.entries.All() {
		r.dropLocked(e)
	}
	r.epoch.Store(0)
}

// invalidateLocked makes the next Prepare reload the ready set, and wakes all waiters so that one of them calls it.
func (r *ReadySet) invalidateLocked() {
	r.epoch.Store(0)
	r.resets.Add(1)
	r.stale = true
	for _, w := range r.parkedLocked() {
		w.wakeLocked(Ready)
	}
}

// Pending is a partition with messages after the group's cursor, as found by a scan of the database. Times are on the
// local clock.
type Pending struct {
	Queue       string // needed only in a scope's ready set
	Partition   int64
	Last        int64 // last offset
	Committed   int64
	LeasedUntil time.Time // zero if not leased
	VisibleAt   time.Time // zero if deliverable now
}

func (r *ReadySet) seedLocked(p Pending, now time.Time) {
	if r.overflow.raise(p.Partition, p.Last) {
		return
	}
	e, isNew := r.entryLocked(p.Queue, p.Partition)
	e.last = max(e.last, p.Last)
	if !isNew && e.state != idle {
		e.base = min(e.base, p.Committed)
		return // the entry's state is newer than the scan
	}
	r.applyPendingLocked(e, p, now)
}

func (r *ReadySet) applyPendingLocked(e *entry, p Pending, now time.Time) {
	e.last = max(e.last, p.Last)
	e.base = p.Committed
	switch {
	case p.LeasedUntil.After(now):
		e.foreign = true
		r.enterUntilLocked(e, leased, p.LeasedUntil)
		if p.Committed >= p.Last { // only an unordered queue has no new message and yet something pending
			e.full = 1
		}
	case p.VisibleAt.After(now):
		r.enterUntilLocked(e, delayed, p.VisibleAt)
	default:
		r.offerLocked(e, false)
	}
}

// Prepare loads the ready set, once per epoch. epoch is any nonzero number that identifies the queue's incarnation.
//
// It drops all partitions and calls scan without the queue's mutex. scan registers the group and returns the pending
// partitions. Notifications that arrive during the scan are kept, and concurrent callers wait for it. If the set becomes
// stale meanwhile, Prepare scans again. If scan fails, the next caller retries.
func (r *ReadySet) Prepare(epoch int64, scan func() ([]Pending, error)) error {
	if r.epoch.Load() == epoch {
		return nil
	}
	r.prepare.Lock()
	defer r.prepare.Unlock()
	if r.epoch.Load() == epoch {
		return nil
	}
	b := r.queue
	for {
		b.mu.Lock()
		r.resetLocked()
		stale := r.stale
		r.stale = false
		b.mu.Unlock()
		pending, err := scan()
		if err != nil {
			b.mu.Lock()
			r.stale = r.stale || stale // still stale, so no poll may park
			b.mu.Unlock()
			return err
		}
		now := time.Now()
		b.mu.Lock()
		if r.stale {
			b.mu.Unlock()
			continue
		}
		for _, p := range pending {
			r.seedLocked(p, now)
		}
		r.epoch.Store(epoch)
		b.mu.Unlock()
		return nil
	}
}

// Seed adds pending partitions to the ready set. The scan of Prepare or Grow may call it instead of returning them.
func (r *ReadySet) Seed(pending ...Pending) {
	now := time.Now()
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	for _, p := range pending {
		r.seedLocked(p, now)
	}
}

// SetConflating records whether the group receives only the newest message of each partition. Each Prepare may change it.
func (r *ReadySet) SetConflating(on bool) { r.conflating.Store(on) }

// Conflating returns the value of SetConflating.
func (r *ReadySet) Conflating() bool { return r.conflating.Load() }

// yieldWeight is the inverse weight of one claim in the moving average of Yield.
const yieldWeight = 8

// Took records the result of a claim for Yield.
func (r *ReadySet) Took(partitions, messages int) {
	got := int64(messages) * 1024 / int64(max(partitions, 1))
	if r.claims.Add(1) == 1 {
		r.yield.Store(got)
		return
	}
	old := r.yield.Load()
	r.yield.Store(old + (got-old)/yieldWeight) // a concurrent update may be lost, which is harmless in an average
}

// Yield returns the moving average of messages per claimed partition, and the number of claims.
func (r *ReadySet) Yield() (messages float64, claims int64) {
	return float64(r.yield.Load()) / 1024, r.claims.Load()
}

// ExpectedBytes returns the estimated memory of the next claim.
func (r *ReadySet) ExpectedBytes() int64 { return r.memory.Load() }

// ExpectBytes sets the estimate that ExpectedBytes returns.
func (r *ReadySet) ExpectBytes(n int64) { r.memory.Store(n) }

// SetDelay records the queue's delayedProcessing, which Suspects returns.
func (r *ReadySet) SetDelay(d time.Duration) { r.delay.Store(int64(d)) }

// OnlyGroup reports whether no other group has recently polled the queue or scope on this broker.
func (r *ReadySet) OnlyGroup() bool {
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	return r.queue.readySets.Len() == 1
}

// Empty reports whether no partition is ready.
func (r *ReadySet) Empty() bool {
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	return r.fifo.len == 0
}
