package client

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/queengate/queengate/wire"
)

// decide queues the settlement of message i. In an ordered partition it must be called in order: the first message that
// is not completed ends the lease, and the later ones return with it.
func (d *delivery) decide(i int, out outcome) {
	m, p := &d.messages[i], d.partition(i)
	d.decided[i] = true
	if !p.open(m.Offset) || p.blocked {
		return
	}
	if d.expired.Load() && out.status != Released { // a cancelled handler may return nil without having done its work
		out = outcome{status: Released}
	}
	var queueDelay time.Duration
	if out.status == Failed {
		out.delay = d.retryDelay(m)
		queueDelay = time.Duration(m.RetryBackoffMs) * time.Millisecond
	}
	s := Settlement{Message: m, Status: out.status, Reason: out.reason, Delay: out.delay, HoldPartition: out.hold}
	switch {
	case out.status == Completed:
	case d.defers(i, out):
		if s.Status == Released {
			s.Reason = "" // the server does not keep it, and a whole batch may have one
		}
		p.deferReport(s)
	default:
		p.blocked = true
		d.noteProgress(i, cmp.Or(out.delay, queueDelay))
	}
	d.unsent = append(d.unsent, s)
}

// checkpoint sends the queued settlements between two handlers. On an unordered queue it stops at the first message that is
// not completed, because a later settlement would end the lease or complete that message.
func (d *delivery) checkpoint() {
	end := int64(math.MaxInt64)
	if d.messages[0].Unordered { // such a pop has one partition
		if i := slices.Index(d.decided, false); i >= 0 {
			end = d.messages[i].Offset
		}
		for _, s := range d.partition(0).deferred { // only this goroutine writes it
			end = min(end, s.Message.Offset)
		}
	}
	later := slices.DeleteFunc(slices.Clone(d.unsent), func(s Settlement) bool { return s.Message.Offset < end })
	d.unsent = slices.DeleteFunc(d.unsent, func(s Settlement) bool { return s.Message.Offset >= end })
	d.flush(false)
	d.unsent, d.sentAt = later, time.Now()
}

// flush sends the queued settlements. If that fails, the lease expires and the messages are delivered again. With
// pop, completions also ask for the next batch.
func (d *delivery) flush(pop bool) (next *batch) {
	list := slices.DeleteFunc(d.unsent, func(s Settlement) bool { return !d.partitions[s.Message.PartitionID].open(s.Message.Offset) })
	d.unsent = nil
	if len(list) == 0 {
		return nil
	}
	var results []AckResult
	var err error
	if pop && onlyCompletions(list) {
		results, next, err = d.complete(list)
	} else {
		results, err = d.c.underLease(d.term()).settle(d.settling, list)
	}
	d.sentAt = time.Now()
	if d.recordResults(list, results) && !d.expired.Load() { // the loss of the lease is already reported
		d.report(fmt.Errorf("settle %d messages of %s: %w", len(list), list[0].Message.Queue, err))
	}
	return next
}

func onlyCompletions(list []Settlement) bool {
	return !slices.ContainsFunc(list, func(s Settlement) bool { return s.Status != Completed })
}

// recordResults notes what became of each settlement, and reports whether one has failed unexpectedly. results is nil if the
// whole request has failed.
func (d *delivery) recordResults(list []Settlement, results []AckResult) (failed bool) {
	failed = results == nil
	for i, r := range results {
		s := &list[i]
		p := d.partitions[s.Message.PartitionID]
		switch {
		case r.Success:
			p.record(s, applied, nil)
		case r.Code == wire.InvalidLease:
			failed = failed || !p.maybeReleased()
			p.record(s, leaseGone, leaseLoss(r.CancelledOffset))
		default:
			failed = true
		}
	}
	return failed
}
