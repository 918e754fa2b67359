package proxy

import (
	"slices"

	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// This file checks the names in the requests of a token with a wire.Confinement. Brokers check the ids.

// maxConfinementBytes keeps a cell token within the size that brokers accept.
const maxConfinementBytes = 8 << 10

var errLargeConfinement = wire.Errorf(wire.Forbidden,
	"the queue names in the token's rules exceed %d bytes; use fewer rules, or prefixes such as events.*", maxConfinementBytes)

const warnGroupOptions = "subscriptionMode, subscriptionFrom and conflation are ignored; the token may not set up its consumer group"

// confine sets the request's confinement, if its token has one, and adjusts its pop to that.
func (ex *exchange) confine() {
	c := ex.principal.Confinement(ex.cluster, ex.route)
	if c == nil {
		return
	}
	ex.parser.Confinement = c
	params, q := ex.popOfRequest()
	if q == nil {
		return
	}
	setsOptions := q.Conflation || q.SubscriptionFrom != "" || q.SubscriptionMode != "" && q.SubscriptionMode != "all"
	if setsOptions && c.Confines(params[0]) {
		ex.parser.Warn(warnGroupOptions)
	}
	*q = c.AdjustPop(params, *q)
}

// popOfRequest returns the pop that the request is, or that it asks for with next=true. q is nil without one.
func (ex *exchange) popOfRequest() (_ wire.Params, q *wire.PopQuery) {
	switch {
	case ex.pops():
		return ex.params, &ex.pop
	case ex.next != nil:
		return ex.next.Params, &ex.next.Query
	}
	return wire.Params{}, nil
}

// authorizeConfined checks the names in the URL.
func (ex *exchange) authorizeConfined(c wire.Confinement) *wire.Error {
	if len(c.String()) > maxConfinementBytes {
		return errLargeConfinement
	}
	if params, q := ex.popOfRequest(); q != nil {
		return wire.AsError(c.CheckPop(params, *q))
	}
	return nil
}

// checkConfinedBody checks the names in a body that the route's scanner has accepted. The scanner of a push has checked its items.
func (ex *exchange) checkConfinedBody(c wire.Confinement, pairs []quota.Pair, body []byte) *wire.Error {
	switch op := ex.route.Op; {
	case op == wire.OpAck, op == wire.OpAckBatch:
		acks, _ := wire.ScanAck(body, op == wire.OpAckBatch)
		return wire.AsError(c.CheckAcks(acks))
	case op == wire.OpReleaseLostPops:
		lost, _ := wire.ScanLostPops(body)
		_, err := c.GroupIn(lost.Queue, lost.Group)
		return wire.AsError(err)
	case slices.ContainsFunc(pairs, func(p quota.Pair) bool { return c.Confines(p.Queue) }):
		ex.query = pushQueries[wire.SpoolNever] // brokers do not spool it, so it should go to one that has its database
	}
	return nil
}
