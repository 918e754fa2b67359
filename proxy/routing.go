package proxy

import (
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/wire"
)

// home returns the key by which the exchange finds its broker (wire.Way).
func (ex *exchange) home() uint64 {
	if k := ex.cluster.Spread; k > 1 && ex.shared {
		return upstream.HashKey(ex.cluster.BrokerTenant, uint64(ex.share)%uint64(k))
	}
	return upstream.HashKey(ex.cluster.BrokerTenant, 0)
}

// aim gives a request of a spread cluster its share, unless it has one: the first name decides.
func (ex *exchange) aim(s wire.Share) {
	if !ex.shared {
		ex.share, ex.shared = s, true
	}
}

func (ex *exchange) spread() bool { return ex.cluster.Spread > 1 }

// aimByHead takes the share from the path and the query of a request, as far as they say it.
func (ex *exchange) aimByHead() {
	if !ex.spread() {
		return
	}
	r, p := ex.route, &ex.params
	switch r.Way {
	case wire.ByQueue:
		ex.aimAtQueue(r.Param(p, "queue"))
	case wire.ByScope:
		ex.aim(wire.ScopeShare(ex.pop.Namespace, ex.pop.Task))
	case wire.ByPartition:
		ex.aimAtID(r.Param(p, "partition"))
	case wire.ByLease:
		ex.aimAtID(r.Param(p, "lease"))
	case wire.ByTenant, wire.BySettled:
	}
}

func (ex *exchange) aimAtQueue(queue string) {
	if queue != "" && ex.spread() {
		ex.aim(wire.QueueShare(queue))
	}
}

func (ex *exchange) aimAtID(id string) {
	if s, ok := wire.ShareOfID(id); ok {
		ex.aim(s)
	}
}

// aimAtAck follows an acknowledgement to the broker that granted its lease and remembers what it delivered, or to that
// of its queue.
func (ex *exchange) aimAtAck(it *wire.AckItem) {
	if !ex.spread() {
		return
	}
	ex.aimAtID(it.LeaseID)
	ex.aimAtID(it.PartitionID)
}

// aimTransaction follows what a transaction acknowledges before what it pushes: a lease lives in one broker's memory.
func aimTransaction(ex *exchange, tx *wire.Transaction) {
	if !ex.spread() {
		return
	}
	for _, lease := range tx.Leases {
		ex.aimAtID(lease)
	}
	if len(tx.Acks) > 0 {
		ex.aimAtAck(&tx.Acks[0].AckItem)
	}
	if len(tx.Pushes) > 0 {
		ex.aimAtQueue(tx.Pushes[0].Queue)
	}
}
