package broker

import (
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/poison"
	"github.com/queengate/queengate/wire"
)

// With JWT on, a request with an invalid credential is refused before its body is read.
//
// fasthttp reads a body before it calls the handler, unless the request has an Expect header. So headerReceived checks the
// credential of a request that declares a body, and adds that header if it fails. expect then sends the refusal and closes
// the connection. Other requests take no detour.

// expectation is the header value that marks a request.
const expectation = "100-continue"

// headerReceived runs before fasthttp looks at the body.
func (b *Broker) headerReceived(h *fasthttp.RequestHeader) (none fasthttp.RequestConfig) {
	if n := h.ContentLength(); n == 0 || n < -1 {
		return none // no body
	}
	allowed := false
	defer func() {
		// A panic here happens again in expect, which recovers and logs it.
		if recover() != nil || !allowed {
			h.Set(fasthttp.HeaderExpect, expectation)
			h.SetProtocol("HTTP/1.1") // fasthttp ignores Expect on HTTP/1.0; the refusal closes the connection anyway
		}
	}()
	u := fasthttp.AcquireURI()
	defer func() {
		poison.Bytes(u.PathOriginal())
		fasthttp.ReleaseURI(u)
	}()
	if u.Parse(h.Host(), h.RequestURI()) != nil {
		allowed = true // fasthttp refuses the malformed target itself
		return none
	}
	_, denied := b.authenticateHeaders(h, u.PathOriginal(), time.Now())
	allowed = denied == nil
	return none
}

// authenticateHeaders returns the route of a request, if any, and the refusal of its credential, if any.
func (b *Broker) authenticateHeaders(h *fasthttp.RequestHeader, path []byte, now time.Time) (r *wire.Route, denied error) {
	r, _, _ = wire.Match(string(h.Method()), path) // dispatch reports an unknown route
	_, denied = b.verifier.Identify(h, path, r, now)
	return r, denied
}

// expect runs before the body of a request with an Expect header is read. It sends a refusal, or lets the server go on.
func (b *Broker) expect(ctx *fasthttp.RequestCtx) (status int) {
	b.server.earlyAuth(ctx)
	if status = ctx.Response.StatusCode(); status != fasthttp.StatusOK {
		return status
	}
	return fasthttp.StatusContinue
}

// refuseBeforeBody refuses a request with an invalid credential, and leaves others alone.
func (b *Broker) refuseBeforeBody(ctx *fasthttp.RequestCtx) {
	x := httpapi.NewExchange(ctx, b.resources)
	var denied error
	if x.Route, denied = b.authenticateHeaders(&ctx.Request.Header, ctx.URI().PathOriginal(), x.Begin); denied == nil {
		return
	}
	e := *wire.AsError(denied)
	e.Close = true // the body may be on its way
	httpkit.WriteError(ctx, &e, x.RequestID)
	b.finishRequest(x, &e)
}
