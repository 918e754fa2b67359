package proxy

import (
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// The last step passes an admitted request to a broker. This file chooses the way, and these do the rest:
//
//	forward_slots.go    waiting for one of the cell's in-flight slots
//	call.go             choosing a broker, and another one after a failure
//	forward_send.go     one attempt at one broker
//	forward_settle.go   charging or refunding the request by the broker's response
//	forward_degrade.go  the empty response to a pop that its cell cannot serve

// forwardWithNext forwards an admitted HTTP request. An ack or a transaction may ask for the next batch; if that pop has to
// wait, it follows as a long poll. See next.go.
func (g *Gateway) forwardWithNext(ctx *fasthttp.RequestCtx, c *clientConn, p *payload) {
	ex := &c.ex
	ex.limitLeases()
	next := g.admitNext(ex)
	defer g.refundNext(next)
	g.forward(ctx, c, p.body, &p.quotaReq)
	if ex.result != nil {
		p.release() // the poll must not hold the body's memory while it waits
		g.pollNext(ctx, c, next)
	}
}

// forward sends an admitted request to a broker of its cell, and responds.
func (g *Gateway) forward(ctx *fasthttp.RequestCtx, c *clientConn, body []byte, quotaReq *quota.Request) {
	ex := &c.ex
	defer g.settleUnknown(ex, quotaReq.PayloadBytes) // after a panic, the request may have taken effect
	switch {
	case ex.noSlot != nil:
		g.forwardWithoutSlot(ctx, c, quotaReq)
	case ex.waits():
		g.poll(ctx, c, quotaReq)
	case ex.route.GatewayOnly():
		g.serveSchedules(ctx, c, body)
	case ex.withoutWait != nil:
		g.forwardWaitingFetch(ctx, c, body, quotaReq)
	case g.recorder.journal != nil && startsOrCancelsRedrive(ex.route.Op, quotaReq.Cost):
		g.forwardRedrive(ctx, c, body, quotaReq)
	default:
		g.callBroker(ctx, c, body, quotaReq)
	}
}

// startsOrCancelsRedrive is false for a dry run, which costs only a request.
func startsOrCancelsRedrive(op wire.Op, cost wire.Cost) bool {
	starts := op == wire.OpRedrive && cost == wire.CostReplay
	return starts || op == wire.OpCancelRedrive
}

// unavailableRetry is the Retry-After while no broker can take a request. Probes then run four times a second.
const unavailableRetry = time.Second

// poolAndToken returns the cell's brokers and the token that identifies the tenant to them.
func (g *Gateway) poolAndToken(ex *exchange) (*upstream.Pool, *upstream.Token, *wire.Error) {
	snap := g.cache.Snapshot()
	pool, err := g.pools.Get(snap, ex.cluster.Cell)
	if err != nil {
		return nil, nil, wire.Wrap(wire.BrokerUnavailable, err)
	}
	hidePayloads := !ex.seesPayloads(snap)
	tok, err := g.tokens.GetConfined(ex.cluster, ex.route.Access, ex.subject, hidePayloads, ex.parser.Confinement, ex.start)
	if err != nil {
		return nil, nil, wire.Wrap(wire.Internal, err)
	}
	return pool, tok, nil
}

// seesPayloads reports whether the broker's response may contain message payloads or KV values.
func (ex *exchange) seesPayloads(snap *plans.Snapshot) bool {
	if auth.SeesPayloads(snap, &ex.principal, ex.cluster) || ex.seesKVValues(snap) {
		return true
	}
	return ex.principal.Restricted() && ex.seesNamedPayloads()
}

// seesKVValues reports a KV request by a producer. Producers may not read messages, but compare-and-set needs values.
func (ex *exchange) seesKVValues(snap *plans.Snapshot) bool {
	return ex.route.Feature() == wire.FeatureKV && auth.Allow(snap, &ex.principal, ex.cluster, wire.ClassProduce) == nil
}
