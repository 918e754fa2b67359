package broker

import (
	"math"
	"time"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

const (
	// maxConflated bounds a conflating pop: each message is the newest of a partition of its own.
	maxConflated = 64
	// pilotPause is the advice to a client that does not wait and has drained what is ready.
	pilotPause = 100 * time.Millisecond
)

// The modes of the autopilot.
const (
	autopilotOn     = "on"
	autopilotShadow = "shadow"
	autopilotOff    = "off"
)

// refusable says why a pop cannot be served as it is put.
func refusable(op wire.Op, q *wire.PopQuery) error {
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

// size decides how much the pop asks for.
func (p *popping) size() {
	q := &p.q
	batch, partitions := q.Batch, q.Partitions
	switch {
	case p.pinned:
		partitions = 1
	case q.Conflation && !q.PartitionsGiven:
		partitions = min(batch, maxConflated)
	}
	if q.Conflation {
		batch = min(batch, maxConflated)
	}
	mode := p.b.cfg.Autopilot
	if mode != autopilotOff && q.Autopilot && !q.Conflation && !p.pinned && p.scope == nil && q.Group != wire.QueueModeGroup {
		choice := wire.Autopilot{Partitions: partitions, Batch: batch}
		if !q.BatchGiven {
			choice.Batch = p.b.cfg.AutopilotBatch
		}
		if !q.PartitionsGiven {
			choice.Partitions = p.steer(choice.Batch)
		}
		p.b.metrics.choices.Inc()
		p.b.metrics.chosen.Add(float64(choice.Partitions))
		if mode == autopilotOn {
			partitions, batch, p.pilot = choice.Partitions, choice.Batch, &choice
		}
	}
	p.budget = min(max(batch, 1), p.b.cfg.MaxPopMessages)
	p.partitions = partitions
	p.width = min(p.budget, maxCandidates)
	if partitions > 0 {
		p.width = min(p.width, partitions)
	}
}

// steer chooses how many partitions to claim: as many as lately it took to fill the batch, but no more than this pop's
// share of what is ready, so that consumers do not take from each other what each could serve at once. Without
// experience of the group it is one.
func (p *popping) steer(batch int) int {
	yield, claims := p.ticket.Ring().Yield()
	ready, tickets := p.ticket.Supply()
	if claims < int64(p.b.cfg.AutopilotDwellPops) {
		return 1
	}
	need := int(math.Ceil(float64(batch) / max(yield, 1)))
	share := (ready + tickets - 1) / max(tickets, 1)
	return max(1, min(need, share, maxCandidates))
}

// waitsElsewhere reports a pop behind an ack that may take only what a waiting pop would take at once. A gateway asks for
// that, and then waits with a poll.
func (p *popping) waitsElsewhere() bool { return p.result != nil && p.q.Timeout == 0 }

// holds reports that minPopWaitTime applies: the queue form of a waiting pop for more than one message.
func (p *popping) holds(queue *store.Queue) bool {
	return queue.Options.MinPopWaitTime > 0 && p.q.Wait && !p.pinned && p.budget > 1
}

// gate returns what the queue asks of a claim; nil is a queue that does not exist any more.
func (p *popping) gate(queue *store.Queue) store.Gate {
	g := store.Gate{Of: store.Origin{Queue: noQueue}, Lease: defaultLease}
	if queue != nil {
		g.Of = store.Origin{Queue: queue.ID, Life: queue.Life}
		g.Delay, g.Window = seconds(queue.Options.DelayedProcessing), seconds(queue.Options.WindowBuffer)
		g.MaxDeliveries = queue.Options.MaxDeliveries
		if queue.Options.LeaseTime > 0 {
			g.Lease = seconds(queue.Options.LeaseTime)
		}
	}
	if p.q.LeaseSeconds > 0 {
		g.Lease = seconds(p.q.LeaseSeconds)
	}
	return g
}

// share is what the ids of the pop's leases carry: it leads gateways back to this broker, which remembers them.
func (p *popping) share() wire.Share {
	if p.scope != nil {
		return wire.ScopeShare(p.q.Namespace, p.q.Task)
	}
	return wire.QueueShare(p.key.Queue)
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }
