package broker

import (
	"cmp"
	"fmt"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// collectAcks fills in the results of the groups' items, and announces what the database has decided. It returns an error if
// that is nothing. indexes has the positions of each group's items in results.
func (b *Broker) collectAcks(x *httpapi.Exchange, calls []ackCall, indexes [][]int, results []wire.AckResult) (refusal *wire.Error) {
	decided := false
	for i := range calls {
		c := &calls[i]
		if err := cmp.Or(c.Err, c.Out.Err); err != nil {
			e := wire.AsError(err)
			if refusal == nil || e.Outcome == wire.OutcomeUnknown {
				refusal = e
			}
			for _, at := range indexes[i] {
				results[at].Error, results[at].Code, results[at].Outcome = store.AckUndecided, e.Code, cmp.Or(e.Outcome, wire.OutcomeNone)
			}
			continue
		}
		decided = true
		if check := c.Out.CheckLateAcks; check != nil {
			ctx, cancel := x.DBContext()
			check(ctx)
			cancel()
		}
		copyVerdict(&c.Out, indexes[i], results)
		if v := &c.Out; v.Unordered && v.Committed >= v.LastOffset { // otherwise the lease probe would find that out
			b.park.JobsFinished(park.Key{Tenant: c.In.Tenant, Queue: v.Queue, Group: c.In.Group}, v.PartitionID, x.Begin)
		}
		b.announceAck(&c.In, &c.Out)
		b.history.Acked(&c.In, &c.Out)
	}
	if decided {
		return nil
	}
	return refusal
}

// copyVerdict sets the results of one group's items.
func copyVerdict(verdict *store.AckVerdict, indexes []int, results []wire.AckResult) {
	for k, at := range indexes {
		v, r := verdict.Items[k], &results[at]
		r.Success, r.Error, r.DLQ, r.Noop = v.Success, v.Error, v.DLQ, v.Noop
		if !v.Success {
			r.Code = ackCodes[v.Error]
		}
		if v.Error == store.AckUndecided {
			r.Outcome = wire.OutcomeNone
		}
		r.LeaseReleased = verdict.LeaseReleased
		if k == 0 {
			r.Conflated = verdict.Conflated
		}
	}
}

// ackCodes maps the store's reasons for refusing an ack to error codes.
var ackCodes = map[string]wire.Code{
	store.AckNotOwned:     wire.PartitionNotFound,
	store.AckNoConsumer:   wire.ConsumerNotFound,
	store.AckStaleLease:   wire.InvalidLease,
	store.AckPassed:       wire.AlreadyCommitted,
	store.AckUnresolvable: wire.AckUnresolvable,
	store.AckNeedsLease:   wire.InvalidRequest,
	store.AckAmbiguous:    wire.InvalidRequest,
	store.AckUndecided:    wire.DatabaseUnavailable,
}

// explainCancels adds the reason to the results of leases that a cancel has ended.
func (b *Broker) explainCancels(x *httpapi.Exchange, items []wire.AckItem, results []wire.AckResult) {
	var leases []string
	var refused []*wire.AckResult
	for i := range results {
		if results[i].Code == wire.InvalidLease && items[i].LeaseID != "" {
			leases, refused = append(leases, items[i].LeaseID), append(refused, &results[i])
		}
	}
	if leases == nil {
		return
	}
	for i, offset := range b.jobActions.CancelledOffsets(x, leases...) {
		refused[i].CancelledOffset = offset
		refused[i].Error += cancelledText(offset)
	}
}

// cancelledText returns the end of the error text for a lease that a cancel has ended, or "" for nil.
func cancelledText(offset *int64) string {
	if offset == nil {
		return ""
	}
	return fmt.Sprintf("; the job at offset %d was cancelled", *offset)
}
