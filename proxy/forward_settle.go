package proxy

import (
	"bytes"
	"errors"
	"strconv"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// conclude settles the admission by the broker's response, and relays the response.
func (g *Gateway) conclude(ctx *fasthttp.RequestCtx, c *clientConn, resp *upstream.Response, quotaReq *quota.Request) {
	ex, status := &c.ex, resp.Status()
	ex.addBrokerWarnings(resp)
	switch {
	case ex.foundNothing(resp): // forwardWithoutSlot responds
		resp.Discard()
		return
	case ex.pops() && (failed(resp) || degraded(resp)):
		g.degrade(ctx, c, failure(resp))
		resp.Discard()
		return
	case status == fasthttp.StatusUnauthorized:
		e := failure(resp)
		resp.Discard()
		g.refund(ex)
		g.refuse(ctx, c, e)
		return
	case status >= 500 && hadNoEffect(resp):
		g.refund(ex)
	case status >= 500:
		g.settleUnknown(ex, quotaReq.PayloadBytes)
	case status >= 300:
		g.settle(ex, quota.Outcome{})
		if len(quotaReq.Pairs) > 0 && (status == fasthttp.StatusForbidden || quotaReq.Cost == wire.CostReplay) {
			g.limiter.Resync(ex.cluster) // the broker's counts of queues and partitions differ from this gateway's
		}
	case ex.route.Op == wire.OpTransaction, quotaReq.Cost == wire.CostReplay:
		g.settleStored(ex, resp, quotaReq)
	default:
		g.settleSuccess(ex, resp, quotaReq)
	}
	if ex.next != nil {
		if handled := g.concludeNext(ctx, c, resp); handled {
			return
		}
	}
	g.relay(ctx, c, resp)
}

// settleSuccess settles a successful request by the counts in its response, and reports deleted names to the limiter.
func (g *Gateway) settleSuccess(ex *exchange, resp *upstream.Response, quotaReq *quota.Request) {
	outcome := quota.Outcome{
		Stored: true, StoredBytes: quotaReq.PayloadBytes, Skipped: skipped(resp, quotaReq),
		Delivered: delivered(ex, resp),
	}
	g.settle(ex, outcome)
	if outcome.Delivered > 0 {
		ex.load.Demand.Delivered(outcome.Delivered, resp.Received)
	}
	switch ex.route.Op {
	case wire.OpDeleteQueue:
		g.limiter.QueueDeleted(ex.cluster, ex.params[0])
	case wire.OpClearQueue:
		g.limiter.Resync(ex.cluster) // partitions were deleted
	}
}

// settleStored settles a successful transaction, replay or redrive by the header in which the broker reports how many
// messages it stored. One that stored none may still have created queues or partitions.
func (g *Gateway) settleStored(ex *exchange, resp *upstream.Response, quotaReq *quota.Request) {
	header := &resp.HTTP.Header
	if ex.redrive != nil {
		ex.redrive.id, _ = uuid.ParseBytes(header.Peek(wire.HeaderRedrive))
	}
	outcome := quota.Outcome{Stored: true, StoredBytes: quotaReq.PayloadBytes, Skipped: skipped(resp, quotaReq)}
	stored, err := strconv.Atoi(string(header.Peek(wire.HeaderStored)))
	if err == nil { // without the header, everything counts as stored
		outcome.Stored = stored > 0
		if quotaReq.Cost == wire.CostReplay {
			outcome.Returned = stored
		}
	}
	if outcome.Stored {
		g.settle(ex, outcome)
		return
	}
	g.settle(ex, quota.Outcome{})
	if len(quotaReq.Pairs) > 0 {
		g.limiter.Resync(ex.cluster)
	}
}

// skipped returns how many pushed messages the broker did not store: duplicates and failed items.
func skipped(resp *upstream.Response, quotaReq *quota.Request) int {
	stored, err := fasthttp.ParseUint(resp.HTTP.Header.Peek(wire.HeaderStored))
	if err != nil {
		return 0
	}
	return max(0, quotaReq.Messages-stored)
}

// delivered returns the number of first deliveries that a broker reports. Without that header nothing is charged.
func delivered(ex *exchange, resp *upstream.Response) int {
	if ex.next != nil {
		return 0 // they are charged to the pop
	}
	n, _ := fasthttp.ParseUint(resp.HTTP.Header.Peek(wire.HeaderDelivered))
	return max(0, n)
}

// outcomeNone is how a broker says in an error body that nothing happened.
var outcomeNone = []byte(`"outcome":"none"`)

// hadNoEffect reports whether an error response states that nothing was stored or moved.
func hadNoEffect(resp *upstream.Response) bool { return bytes.Contains(resp.Peek(), outcomeNone) }

// endCanceled responds to a waiting request that lost its authorization, or whose client hung up.
func (g *Gateway) endCanceled(ctx *fasthttp.RequestCtx, c *clientConn, cause error) {
	g.settle(&c.ex, quota.Outcome{})
	if refusal, ok := errors.AsType[*wire.Error](cause); ok {
		c.ex.report = quota.Report{} // it described the admission, not this refusal
		g.writeRefusal(ctx, c, refusal)
		return
	}
	g.finishHungUp(ctx, &c.ex)
}

// refuseLost responds to a request that was sent but got no response, so its outcome is unknown.
func (g *Gateway) refuseLost(ctx *fasthttp.RequestCtx, c *clientConn, err error, quotaReq *quota.Request) {
	ex := &c.ex
	g.metrics.upstreamErrors.WithLabelValues(faultKind(upstream.Sent, err)).Inc()
	e := noResponseError(err)
	if ex.pops() {
		g.degrade(ctx, c, e)
		return
	}
	g.settleUnknown(ex, quotaReq.PayloadBytes)
	e.Outcome = wire.OutcomeUnknown
	g.refuse(ctx, c, e)
}
