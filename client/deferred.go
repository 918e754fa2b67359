package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Reporting a failure ends the lease. On an unordered queue a consumer therefore defers the report and runs the rest of the
// batch. An ack completes the earlier messages of its pop, so a handler's own ack or commit must carry the deferred reports.

// maxDeferred bounds the size of a request, since each failure carries an error text.
const maxDeferred = 100

// deferring maps a leaseKey to its *leasedPartition while that has deferred reports. It belongs to no Client, because a
// handler may acknowledge through another one. Message cannot carry the link, since applications encode and compare messages.
// Lease ids are globally unique, and an entry is removed when its delivery ends.
var deferring sync.Map

// defers reports whether the lease goes on after message i, which is not completed.
func (d *delivery) defers(i int, out outcome) bool {
	// Unreported messages return at once, so one plain release stands for all that follow it.
	return d.messages[i].Unordered && (out.status != Released || out.delay > 0 || slices.Contains(d.decided[i+1:], true))
}

func (p *leasedPartition) deferReport(s Settlement) {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	if p.deferred = append(p.deferred, s); len(p.deferred) == 1 {
		p.deferredAt = time.Now()
		deferring.Store(leaseKey{s.Message.LeaseID, s.Message.PartitionID}, p)
	}
}

// mustReport reports whether the batch has to end early, after a message with the given status.
func (p *leasedPartition) mustReport(last Status) bool {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	if len(p.deferred) == 0 {
		return false
	}
	// A crash would repeat the jobs that were completed behind a deferred report.
	overdue := last == Completed && time.Since(p.deferredAt) >= p.d.o.Lease
	return overdue || len(p.deferred) >= maxDeferred || p.unconfirmed
}

// deferredFor returns the deferred reports that must be sent with list. It refuses to settle a message that has one, as a
// handler may try after its timeout.
func deferredFor(list []Settlement) (reports []Settlement, err error) {
	var seen []*leasedPartition
	for _, s := range list {
		found, ok := deferring.Load(leaseKey{s.Message.LeaseID, s.Message.PartitionID})
		if !ok {
			continue
		}
		p := found.(*leasedPartition)
		p.d.mu.Lock()
		open := slices.DeleteFunc(slices.Clone(p.deferred), func(r Settlement) bool { return r.Message.Offset <= p.completed })
		p.d.mu.Unlock()
		if slices.ContainsFunc(open, func(r Settlement) bool { return r.Message.TransactionID == s.Message.TransactionID }) {
			return nil, fmt.Errorf("the consumer has already failed message %s: %w", s.Message.TransactionID, ErrLeaseLost)
		}
		if !slices.Contains(seen, p) {
			seen, reports = append(seen, p), append(reports, open...)
		}
	}
	return reports, nil
}

// commitWith commits a copy of t that includes reports. The result and the error count only t's own operations.
func (t *Transaction) commitWith(ctx context.Context, c *Client, reports []Settlement) (TransactionResult, error) {
	all, own := *t, len(t.isPush)
	result, err := all.Settle(reports...).commit(ctx, c)
	result.Results = result.Results[:min(own, len(result.Results))]
	if e, ok := errors.AsType[*TransactionError](err); ok && e.Index >= own {
		if e.Index -= len(reports); e.Index < own {
			e.Index = -1
		}
	}
	return result, err
}
