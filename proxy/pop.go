package proxy

import (
	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/wire"
)

// Durable and ephemeral pops share the long-poll code. They differ in their query and in their empty response.

func (ex *exchange) parsePop(query []byte) (err error) {
	if ex.route.Op == wire.OpEphemeralPop {
		ex.ephemeral, ex.pop, err = wire.ParseEphemeralPop(query)
	} else {
		ex.pop, err = wire.ParsePopQuery(query)
	}
	return err
}

func (ex *exchange) appendPopQuery(dst []byte, q wire.PopQuery) []byte {
	if ex.route.Op == wire.OpEphemeralPop {
		return ex.ephemeral.AppendQuery(dst, q)
	}
	return q.AppendQuery(dst)
}

// hasPopID reports whether the request can lease messages that its client releases if it loses the response.
func (ex *exchange) hasPopID() bool {
	leases := ex.next != nil || ex.pops() && ex.route.Op != wire.OpEphemeralPop && !ex.pop.AutoAck
	return leases && ex.headers.PopID != uuid.Nil
}

// limitLeases lowers the leases of a pop, or of the pop after an ack, to the burst of the rate that pays for deliveries.
// Every poll that the gateway sends for the request is written from the lowered query.
func (ex *exchange) limitLeases() {
	q := &ex.pop
	if ex.next != nil {
		q = &ex.next.Query
	}
	if q.Leases+q.Prefetch <= 1 {
		return
	}
	limits := &ex.cluster.Limits
	name, burst := plans.LimitDelivery, limits.DeliveryBurst
	if limits.DeliveryPerSecond == nil {
		name, burst = plans.LimitMessages, limits.MessagesBurst
	}
	if burst != nil && *burst < float64(q.Leases+q.Prefetch) && limits.Mode(name) == plans.Enforce {
		most := max(int(*burst), 1)
		q.Leases = min(q.Leases, most)
		q.Prefetch = most - q.Leases
	}
}

// mayOfferPrefetch reports whether the request has a pop for which the plan has room to spare. Near a rate, prefetching
// would only spend the burst sooner.
func (ex *exchange) mayOfferPrefetch() bool {
	q, nearest := &ex.pop, &ex.report
	if ex.next != nil {
		q, nearest = &ex.next.Query, &ex.next.report
	}
	nearRate := nearest.Window > 0 && nearest.Mode == plans.Enforce && nearest.Remaining < nearest.Limit/2
	return q.Leases+q.Prefetch > 0 && !nearRate
}

// emptyPop returns the body of a pop without messages, or nil if its response is 204.
func (ex *exchange) emptyPop() []byte {
	switch {
	case ex.route.Op == wire.OpEphemeralPop:
		return wire.AppendEphemeralPop(nil, ex.ephemeral.Queue, nil)
	case ex.pop.Conflation:
		return wire.AppendEmptyPop(nil, ex.pop.Group, false, false)
	}
	return nil
}

// refusesEphemeral reports a 503 from a healthy broker whose ephemeral queues are paused or full. Clients must see it.
func refusesEphemeral(a *upstream.Response) bool {
	code := codeOfResponse(a.Status(), a.Peek())
	return code == wire.EphemeralDisabled || code == wire.EphemeralUnavailable
}
