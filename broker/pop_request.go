package broker

import (
	"math"
	"time"

	"github.com/queengate/queengate/broker/internal/lease"
	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

const (
	// maxCandidates limits the partitions that one claim examines.
	maxCandidates = 64
	// maxConflated limits the messages of a conflating pop, each of which comes from a different partition.
	maxConflated = 64
	// defaultLease applies to a queue without a lease time.
	defaultLease = 60 * time.Second
)

// Modes of the autopilot, which chooses the batch size and partition count of pops that leave them open.
const (
	autopilotOn     = "on"
	autopilotShadow = "shadow" // records its choices in the metrics without applying them
	autopilotOff    = "off"
)

// popRequest is a pop's query and route, resolved against the broker's configuration.
type popRequest struct {
	wire.PopQuery

	key       park.Key // for a discovery pop, Queue is the name of its scope
	pinned    bool     // the route names one partition
	partition string   // that partition's name
	scope     *scope   // the queues of a discovery pop, which reads a namespace or task; otherwise nil
	deadline  time.Time
	leaseIDs  *lease.IDs // nil unless the request has a pop id

	mayOfferPrefetch bool // the plan has room, and no job is known to need a free worker

	// Set by chooseSize.
	maxLeases     int             // with those to prefetch; 0: the query has no leases, or options that rule them out
	maxMessages   int             // per lease
	maxPartitions int             // partitions to lease; 0: no limit
	maxCandidates int             // partitions to examine in one claim
	chosen        *wire.Autopilot // the autopilot's choice, which the response reports; nil if it made none
}

// Polls of at least minAlignedTimeout end on a grid of deadlineStep, so that the broker and its gateways wake once for
// several empty responses. The step must stay well below wire.PollMargin: a gateway repeats a poll that ends two margins early.
const (
	deadlineStep      = 50 * time.Millisecond
	minAlignedTimeout = 10 * time.Second
)

// pollDeadline returns when a poll that gets no messages ends.
func pollDeadline(begin time.Time, timeout time.Duration) time.Time {
	deadline := begin.Add(timeout - wire.PollMargin(timeout))
	if timeout < minAlignedTimeout {
		return deadline
	}
	// The grid avoids the full minute, when the history counts parked polls and would miss those that are being renewed.
	pastGrid := (time.Duration(deadline.Nanosecond()) + deadlineStep/2) % deadlineStep
	return deadline.Add(-pastGrid)
}

// validatePop rejects options that are missing or cannot be combined.
func validatePop(op wire.Op, q *wire.PopQuery) error {
	switch {
	case op == wire.OpPopDiscover && q.Namespace == "" && q.Task == "":
		return wire.Errorf(wire.InvalidRequest, "namespace or task is required")
	case q.Conflation && q.Group == wire.QueueModeGroup:
		return wire.Errorf(wire.InvalidRequest, "conflation requires consumerGroup: it is a property of a group")
	case q.Conflation && q.AutoAck:
		return wire.Errorf(wire.InvalidRequest, "conflation cannot be combined with autoAck: what is skipped is committed by the ack")
	}
	return nil
}

// chooseSize sets the pop's limits on leases, messages and partitions.
func (p *popCall) chooseSize() {
	req := &p.req
	batch, partitions := req.Batch, req.Partitions
	switch {
	case req.pinned:
		partitions = 1
	case req.Conflation && !req.PartitionsGiven:
		partitions = min(batch, maxConflated)
	}
	if req.Conflation {
		batch = min(batch, maxConflated)
	}
	if mode := p.b.cfg.Autopilot; mode != autopilotOff && req.allowsAutopilot() {
		choice := wire.Autopilot{Partitions: partitions, Batch: batch}
		if !req.BatchGiven {
			choice.Batch = p.b.cfg.AutopilotBatch
		}
		if !req.PartitionsGiven {
			choice.Partitions = p.autopilotPartitions(choice.Batch)
		}
		p.b.metrics.choices.Inc()
		p.b.metrics.chosen.Add(float64(choice.Partitions))
		if mode == autopilotOn {
			partitions, batch, req.chosen = choice.Partitions, choice.Batch, &choice
		}
	}
	req.maxMessages = min(max(batch, 1), p.b.cfg.MaxPopMessages)
	req.maxPartitions = partitions
	req.maxCandidates = min(req.maxMessages, maxCandidates)
	if partitions > 0 {
		req.maxCandidates = min(req.maxCandidates, partitions)
	}
	if partitions == 1 && !req.AutoAck && (req.chosen == nil || req.PartitionsGiven) {
		req.maxLeases = min(req.Leases, maxLeasesPerPop)
		p.addPrefetch()
	}
}

func (r *popRequest) allowsAutopilot() bool {
	return r.Autopilot && !r.Conflation && !r.pinned && r.scope == nil
}

// autopilotPartitions returns how many partitions the group's recent claims needed to fill a batch. It is capped at this
// pop's share of the ready partitions, so that other consumers get work too, and is 1 until the group has a history.
func (p *popCall) autopilotPartitions(batch int) int {
	perPartition, claims := p.waiter.ReadySet().Yield()
	ready, pops := p.waiter.Supply()
	if claims < int64(p.b.cfg.AutopilotDwellPops) {
		return 1
	}
	need := int(math.Ceil(float64(batch) / max(perPartition, 1)))
	share := (ready + pops - 1) / max(pops, 1)
	return max(1, min(need, share, maxCandidates))
}

// waitsForFullBatch reports whether the queue's minPopWaitTime applies to this pop.
func (r *popRequest) waitsForFullBatch(queue *store.Queue) bool {
	return queue.Options.MinPopWaitTime > 0 && r.Wait && !r.pinned && r.maxMessages > 1
}

// deliveryOptions returns the delivery options for a claim: the queue's, with the pop's own lease time if it has one. queue is nil
// if it has been deleted.
func (r *popRequest) deliveryOptions(queue *store.Queue) store.DeliveryOptions {
	g := store.DeliveryOptions{Of: store.Origin{Queue: noQueue}, Lease: defaultLease}
	if queue != nil {
		g.Of, g.QueueUID = store.Origin{Queue: queue.ID, Incarnation: queue.Incarnation}, queue.UID
		g.Delay, g.Window = seconds(queue.Options.DelayedProcessing), seconds(queue.Options.WindowBuffer)
		g.MaxDeliveries, g.Unordered = queue.Options.MaxDeliveries, queue.Options.Unordered
		g.RetryBackoffMs, g.RetryLimit = queue.Options.RetryBackoffMs, queue.Options.RetryLimit
		if queue.Options.LeaseTime > 0 {
			g.Lease = seconds(queue.Options.LeaseTime)
		}
	}
	if r.LeaseSeconds > 0 {
		g.Lease = seconds(r.LeaseSeconds)
	}
	return g
}

// leaseShare is the routing hint in the pop's lease ids. Gateways use it to send acks to the broker that has the lease
// cached.
func (r *popRequest) leaseShare() wire.Share {
	if r.scope != nil {
		return wire.ScopeShare(r.Namespace, r.Task)
	}
	return wire.QueueShare(r.key.Queue)
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }
