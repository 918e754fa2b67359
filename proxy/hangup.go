package proxy

import (
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/wire"
)

// A request whose client hangs up leaves the gateway's waits, and is not sent to a broker or repeated. If a broker has it
// already, the hang-up is passed on and the response decides what is charged. See docs/design/fairness.md.

// withdrawn reports whether the client has hung up, and the request may be dropped. Acks and extensions may not: their work is
// done, and would be done again.
func (c *clientConn) withdrawn() bool {
	return c.HangUp.Gone() && c.ex.priority() != capacity.PriorityAck
}

// withdrawal returns a channel that is closed when withdrawn becomes true.
func (c *clientConn) withdrawal() <-chan struct{} {
	if c.ex.priority() == capacity.PriorityAck {
		return nil
	}
	return c.HangUp.Done()
}

// withdraw ends a request of which nothing was stored, because its client hung up. It is charged only as a request.
func (g *Gateway) withdraw(ctx *fasthttp.RequestCtx, ex *exchange) {
	if a := ex.admission; a != nil {
		ex.admission = nil
		g.limiter.Withdraw(a, time.Now())
	}
	g.finishHungUp(ctx, ex)
}

// finishHungUp finishes the exchange of a client that has hung up. It writes a response, because the client may have closed only
// its sending side. The connection then closes, or a request pipelined behind this one would overtake its retry.
func (g *Gateway) finishHungUp(ctx *fasthttp.RequestCtx, ex *exchange) {
	g.metrics.hangUps.Inc()
	ctx.SetConnectionClose()
	if ex.pops() || ex.hold > 0 {
		ctx.SetStatusCode(fasthttp.StatusNoContent)
	} else {
		ex.refused = true // so it is not billed
		httpkit.WriteError(ctx, netconn.ErrWithdrawn, ex.id)
	}
	g.finish(ex, httpkit.StatusClientClosed, "", "", 0)
}

// dropResponse frees the response to a request whose client has hung up, and reports true, unless it has to be settled and
// relayed. It releases the leases of a pop.
func (g *Gateway) dropResponse(ex *exchange, from *upstream.Broker, resp *upstream.Response) bool {
	status := resp.Status()
	switch {
	case status == fasthttp.StatusServiceUnavailable && hadNoEffect(resp):
	case !ex.pops():
		return false
	case status == fasthttp.StatusOK && ex.popIsFinal():
		return false
	case status == fasthttp.StatusOK:
		g.releaseUndelivered(ex, from, resp)
	case status != fasthttp.StatusNoContent:
		return false
	}
	resp.Abort()
	return true
}

// popIsFinal reports whether the messages of a pop cannot be given back.
func (ex *exchange) popIsFinal() bool { return ex.pop.AutoAck || ex.route.Op == wire.OpEphemeralPop }

// releaseUndelivered is releaseLease, and logs its error.
func (g *Gateway) releaseUndelivered(ex *exchange, from *upstream.Broker, resp *upstream.Response) {
	if err := g.releaseLease(ex, from, resp); err != nil {
		g.log.Warn("cannot release an undelivered lease; it will expire", "request_id", ex.id, "err", err)
	}
}
