package broker

import (
	"cmp"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// errQueueChanging is the error once those retries are used up. Nothing was stored, and the client can retry soon.
var errQueueChanging = &wire.Error{Code: wire.QueueChanging, RetryAfter: time.Second, Outcome: wire.OutcomeNone}

// results builds the response's items. It returns an error instead if no item was stored, buffered or a duplicate.
func (p *pushBatch) results() ([]wire.PushResult, *wire.Error) {
	var refusal *wire.Error
	stored := len(p.items) == 0
	for i, at := range p.items {
		g := at.group
		v := &g.out[at.frame]
		r := wire.PushResult{Index: i, TransactionID: g.frames[at.frame].TransactionID, Queue: g.pair.Queue}
		switch {
		case g.buffered != nil && g.buffered[at.frame]:
			stored = true
			r.Status, r.Offset, r.MessageID = wire.Buffered, -1, uuid.Nil // both are assigned by the database
		case v.Err != nil || v.Missing:
			e := errQueueChanging
			if v.Err != nil {
				e = wire.AsError(v.Err)
			}
			if refusal == nil || e.Outcome == wire.OutcomeUnknown {
				refusal = e
			}
			r.Status, r.Offset, r.Error, r.Outcome = wire.Failed, -1, e.Text(), cmp.Or(e.Outcome, wire.OutcomeNone)
			r.MessageID, r.Code = uuid.Nil, e.Code
		default:
			stored = true
			r.Status, r.Offset = wire.Queued, v.Offset
			if v.Duplicate || at.follower {
				r.Status, p.repeatsCancelled = wire.Duplicate, p.repeatsCancelled || v.Cancelled
			}
			r.MessageID = segment.MessageID(v.CreatedAt, v.Offset, g.partition.ID)
		}
		p.response = append(p.response, r)
	}
	if stored {
		return p.response, nil
	}
	return nil, refusal
}

// storedCount is how many items were or may have been stored. Gateways charge those to the monthly allowance.
func storedCount(results []wire.PushResult) (n int) {
	for i := range results {
		if r := &results[i]; r.Status != wire.Duplicate && (r.Status != wire.Failed || r.Outcome == wire.OutcomeUnknown) {
			n++
		}
	}
	return n
}

// record adds the stored messages to the history. Consecutive groups of one queue count as one request.
func (p *pushBatch) record() {
	for i, g := range p.groups {
		var a store.Activity
		for j := range g.out {
			if v := &g.out[j]; v.Err == nil && !v.Missing && !v.Duplicate {
				a.PushMessages++
			}
		}
		if i == 0 || p.groups[i-1].pair.Queue != g.pair.Queue {
			a.PushRequests = 1
		}
		p.b.history.Add(p.caller.Tenant, g.pair.Queue, a)
	}
}
