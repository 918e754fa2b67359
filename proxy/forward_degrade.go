package proxy

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// degrade ends a pop that its cell cannot serve with an empty response, because Queen's consumers stop for good after a
// few 5xx. A header, the log and the request counter mark it. It is charged as a request, so the request rate slows a
// client that polls again at once.
func (g *Gateway) degrade(ctx *fasthttp.RequestCtx, c *clientConn, e *wire.Error) {
	ex := &c.ex
	ex.cause = e.Unwrap()
	if ex.noSlot != nil && ex.admission != nil {
		return // forwardWithoutSlot responds
	}
	g.settle(ex, quota.Outcome{})
	ctx.Response.Header.Set(wire.HeaderDegraded, "upstream")
	ctx.Response.Header.Set(wire.HeaderDegradedReason, g.degradedReason(ex, e))
	g.noContent(ctx, c, e.Code)
}

// degradedReason returns a fixed phrase for the error that degrades a pop.
func (g *Gateway) degradedReason(ex *exchange, e *wire.Error) string {
	if e.Code == wire.DatabaseUnavailable {
		return e.Text()
	}
	if pool, err := g.pools.Get(g.cache.Snapshot(), ex.cluster.Cell); err == nil {
		if fault := pool.DatabaseFault(); fault != dbfault.None {
			return string(fault)
		}
	}
	return cmp.Or(e.Code.Text(), wire.BadGateway.Text())
}

// noContent responds to a pop without messages: 204 without Content-Length or Content-Type. A pop that asked for
// conflation gets a full empty response, because its client stops unless the option is echoed. code is for the log and
// metrics.
func (g *Gateway) noContent(ctx *fasthttp.RequestCtx, c *clientConn, code wire.Code) {
	h := &ctx.Response.Header
	httpkit.SetRequestID(h, c.ex.id)
	c.ex.setTraceHeader(h)
	setLimitHeaders(h, &c.ex.report)
	if body := c.ex.emptyPop(); body != nil {
		h.SetContentType(httpkit.ContentTypeJSON)
		ctx.Response.SetStatusCode(fasthttp.StatusOK)
		ctx.Response.SetBodyRaw(body)
		g.finish(&c.ex, fasthttp.StatusOK, code, "", len(ctx.Response.Body()))
		return
	}
	h.SetNoDefaultContentType(true)
	ctx.Response.ResetBody()
	ctx.Response.SetStatusCode(fasthttp.StatusNoContent)
	g.finish(&c.ex, fasthttp.StatusNoContent, code, "", 0)
}

// failed reports whether a response is an error of the broker rather than of the request.
func failed(resp *upstream.Response) bool {
	serverError := resp.Status() >= 500 && !refusesEphemeral(resp)
	return serverError || resp.Status() == fasthttp.StatusUnauthorized
}

// degraded reports whether resp is the empty response to a poll that its broker could not serve.
func degraded(resp *upstream.Response) bool { return resp.HTTP.Header.Peek(wire.HeaderDegraded) != nil }

// failure converts a failed or degraded response to an error. A 401 rejects the gateway's token, not the client's credential.
func failure(resp *upstream.Response) *wire.Error {
	if resp.Status() == fasthttp.StatusUnauthorized {
		return wire.Wrap(wire.BadGateway, errors.New("the broker refused the gateway's token"))
	}
	reason := resp.DegradedReason()
	switch {
	case dbfault.Labels[dbfault.Fault(reason)] != "":
		return wire.Errorf(wire.DatabaseUnavailable, "%s", reason).Because(errors.New(reason))
	case degraded(resp):
		return wire.Wrap(wire.BrokerOverloaded, errors.New(reason))
	}
	code := codeOfResponse(resp.Status(), resp.Peek())
	return wire.Wrap(code, fmt.Errorf("the broker answered %d", resp.Status()))
}
