package park

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// A partition of an unordered queue is shared: many pops may claim from it at once, so none reserves it. A pop gets a share
// instead, which takes one batch off the entry's message count. The entry stays ready until its count is used up, so n
// messages wake as many waiters as they fill batches. Every new message makes it ready again, whatever its state.
//
// Reports of concurrent claims arrive in any order. A report therefore never makes a ready entry wait, and never postpones an
// alarm. An entry that is ready needlessly costs one empty claim.

// SetShared records that the queue is unordered, with its maxBatch; 0 means that it is ordered. In a scope's ready set, a
// partition becomes shared with its first report.
func (r *ReadySet) SetShared(maxBatch int) { r.maxBatch.Store(int64(maxBatch)) }

// shareSize returns the messages of one share, or 0 if the partition is not shared.
func (e *entry) shareSize() int64 { return max(e.maxBatch, e.readySet.maxBatch.Load()) }

// shareOf is shareSize for a waiter whose batch may be smaller.
func (w *Waiter) shareOf(e *entry) int64 { return min(e.shareSize(), cmp.Or(w.batch, math.MaxInt64)) }

// shareLocked gives the waiter a share, and reports whether messages are left. If not, the entry becomes idle.
func (w *Waiter) shareLocked(e *entry) (more bool) {
	w.reserved = append(w.reserved, e)
	e.shares++
	size := w.shareOf(e)
	e.promised += size
	if e.known() > size {
		e.base += size
		return true
	}
	e.base = e.last
	e.enterLocked(idle)
	return false
}

// offerSharesLocked gives shares to the oldest waiters, and reports whether that used up the entry.
func (r *ReadySet) offerSharesLocked(e *entry) (usedUp bool) {
	for w := r.oldestWaiterLocked(e.partition); w != nil; w = r.oldestWaiterLocked(e.partition) {
		more := w.shareLocked(e)
		if w.wakeLocked(Ready); !more {
			return true
		}
	}
	return false
}

// takeLocked reserves a ready partition, or takes a share of it and moves it to the end of the FIFO. It reports false if the
// waiter has a share already.
func (w *Waiter) takeLocked(e *entry) bool {
	switch {
	case e.shareSize() == 0:
		w.reserveLocked(e)
	case slices.Contains(w.reserved, e):
		return false
	case w.shareLocked(e):
		w.readySet.offerLocked(e, false)
	}
	return true
}

// endSharesLocked ends the waiter's shares, before it reports on its partitions or gives them back.
func (w *Waiter) endSharesLocked() {
	w.leaveWokenLocked()
	for _, e := range w.reserved {
		if e.owner != w && e.shares > 0 {
			e.shares--
			e.promised = min(max(e.promised-w.shareOf(e), 0), int64(e.shares)*e.shareSize()) // maxBatch may have changed
		}
	}
}

// giveBackLocked makes a partition that no claim has tried the first to be taken again.
func (w *Waiter) giveBackLocked(e *entry) {
	if e.base != unknown {
		e.base -= w.shareOf(e)
	}
	w.readySet.offerLocked(e, true)
}

// freeSharedLocked records that a shared partition has at least one message to claim.
func (r *ReadySet) freeSharedLocked(e *entry, last int64) {
	e.last = max(e.last, last)
	if e.base = min(e.base, e.last-1); e.state != ready && e.state != reserved {
		r.offerLocked(e, false)
	}
}

// reportSharedLocked applies an Outcome of the kind Shared. An entry with running jobs counts as leased, so that it is probed
// while somebody waits: another broker may end those leases.
func (w *Waiter) reportSharedLocked(e *entry, o Outcome, soonest time.Time) {
	r := w.readySet
	e.maxBatch, e.segment = int64(o.MaxBatch), cmp.Or(o.Segment, e.segment)
	left := max(o.Left-e.promised, 0)
	if expected := e.known() + max(o.Last-e.last, 0); w.divided && e.shares > 0 && left > expected {
		// A later claim may have reported first. Counting its jobs again would offer those of the polls that have yet to claim.
		left, e.recount = expected, true
	} else if e.recount && e.shares == 0 {
		left, e.recount = max(left, 1), false
	}
	if e.state == reserved && e.notified { // by a waiter that took it before it was known to be shared
		left++
	}
	e.last, e.base = o.Last, o.Last-left
	waits := e.state == leased || e.state == delayed
	switch {
	case e.state == ready:
	case left > 0:
		r.offerLocked(e, false)
	case !o.Until.IsZero():
		until, s := later(o.Until, soonest), delayed
		if waits && e.alarm.at.Before(until) {
			until = e.alarm.at
		}
		if o.Running || e.state == leased {
			s, e.foreign = leased, true
		}
		r.waitSharedLocked(e, s, until)
	case waits:
	case e.shares == 0:
		r.idleOrOfferLocked(e, e.last)
	}
}

// waitSharedLocked puts a shared entry in the state s until a time or a new message.
func (r *ReadySet) waitSharedLocked(e *entry, s state, until time.Time) {
	r.enterUntilLocked(e, s, until)
	e.full = 1
}

// awaitsNewJob reports whether a shared entry waits for its alarm with nothing to claim, and a new job would end that wait.
func (e *entry) awaitsNewJob() bool { return e.shareSize() > 0 && e.full == 1 && e.available() == 0 }

// JobsFinished reports that a statement sent after the given time found all of the group's jobs in a shared partition finished.
func (reg *Registry) JobsFinished(k Key, partition int64, after time.Time) {
	reg.withReadySets(k, func(r *ReadySet) {
		if e := r.entries.At(partition); e != nil {
			r.dropAlarmLocked(e, after)
		}
	})
}

// dropAlarmLocked makes a shared entry idle whose jobs were all finished after the given time, and reports whether it did. An alarm
// that was set since then stays, because it may belong to a newer job.
func (r *ReadySet) dropAlarmLocked(e *entry, after time.Time) bool {
	outdated := e.awaitsNewJob() && e.touched.Before(after)
	if outdated {
		r.idleOrOfferLocked(e, e.last)
	}
	return outdated
}
