package broker

import (
	"slices"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/batch"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// On an unordered queue, an ack and the pop after it would take turns on one cursor. If jobs are ready, the claim therefore
// carries the completions. See docs/design/unordered.md.

// jobAcks is the ack groups of one request, each of which completes a lease.
type jobAcks struct {
	completions []store.Completion
	messages    []int64 // of each lease
	calls       []ackCall
}

// completeJobs decides the groups and claims the next leases. It returns nil, and has done nothing, if a claim cannot carry them.
func (n *nextPop) completeJobs(groups []store.AckGroup) []ackCall {
	if len(groups) == 0 || !groups[0].Unordered {
		return nil
	}
	queue := n.queueToShare(groups)
	if queue == nil || !queue.Options.Unordered || n.req.Conflation || n.b.databaseFault() != "" ||
		n.waiter.Lookup(n.cachedPartition) != nil || n.waiter.ReadySet().Empty() {
		return nil
	}
	acks := n.jobAcksOf(groups)
	if acks == nil {
		return nil
	}
	s := n.newLeaseSet(queue)
	s.acks = acks
	n.declareLeases(queue)
	if err := s.claim(n.waiter.ReserveLeases(s.room())); err != nil {
		n.waiter.Return(databaseBackoff) // the next pop reports the error if it persists
	}
	n.ackUndecided(acks.calls)
	if len(s.got) > 0 {
		n.got = s.topUp()
	} else {
		n.x.ReleaseResponse()
	}
	return acks.calls
}

// jobAcksOf returns nil unless each group ends a lease that this broker has granted on the pop's queue and consumer group.
func (n *nextPop) jobAcksOf(groups []store.AckGroup) *jobAcks {
	a := &jobAcks{make([]store.Completion, len(groups)), make([]int64, len(groups)), make([]ackCall, len(groups))}
	for i, g := range groups {
		key, parts := n.b.leases.Get(g.Lease, g.Tenant)
		id, err := uuid.Parse(g.Lease)
		through := g.Items[len(g.Items)-1].Offset
		if err != nil || key != n.req.key || len(parts) != 1 || !g.Unordered || through != parts[0].Through() {
			return nil
		}
		a.completions[i] = store.Completion{Partition: parts[0].Partition, Lease: id, Through: through}
		a.messages[i], a.calls[i].In = through-parts[0].After, g
	}
	return a
}

// commit runs a round of claims. The first of them carries the set's acks, if it has any.
func (s *leaseSet) commit(claims []store.Claim) []batch.Call[store.Claim, []store.Claimed] {
	p, acks := s.pop, s.acks
	if s.acks = nil; acks == nil || len(claims) == 0 {
		return p.b.batchers.claims.DoFor(&p.x.HangUp, p.x.Span, p.req.key.Tenant, claims...)
	}
	claims[0].Completes = acks.completions
	calls := p.b.batchers.claims.Do(p.x.Span, p.req.key.Tenant, claims...)
	switch err := calls[0].Err; {
	case err == nil:
		for _, i := range calls[0].Out[0].Completed {
			c := &acks.calls[i]
			c.Out = store.AckVerdict{
				Items:         slices.Repeat([]store.AckItemVerdict{{Success: true}}, len(c.In.Items)),
				LeaseReleased: true, Unordered: true, Advanced: acks.messages[i],
				PartitionID: acks.completions[i].Partition, QueueID: s.queue.ID, Queue: s.queue.Name,
				Committed: -1, // unknown; other jobs may be unfinished
			}
		}
	case wire.AsError(err).Outcome == wire.OutcomeUnknown:
		for i := range acks.calls {
			acks.calls[i].Err = err
		}
	}
	return calls
}

// ackUndecided decides the calls that a claim has left without a result, as ordinary acks.
func (n *nextPop) ackUndecided(calls []ackCall) {
	var groups []store.AckGroup
	var places []int
	for i := range calls {
		if c := &calls[i]; c.Err == nil && c.Out.Items == nil {
			groups, places = append(groups, c.In), append(places, i)
		}
	}
	for i, c := range n.b.batchers.acks.Do(n.x.Span, n.req.key.Tenant, groups...) {
		calls[places[i]] = c
	}
}
