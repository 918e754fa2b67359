package httpkit

import (
	"errors"
	"strconv"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/wire"
)

// ContentTypeJSON is the content type of every body the product answers, except metrics and the dashboard.
const ContentTypeJSON = "application/json"

// WriteJSON answers body, which it takes over, with status.
func WriteJSON(ctx *fasthttp.RequestCtx, status int, body []byte) {
	ctx.Response.SetStatusCode(status)
	ctx.Response.Header.SetContentType(ContentTypeJSON)
	ctx.Response.SetBodyRaw(body)
}

// WriteNoContent answers 204: no body, no Content-Length, no Content-Type.
func WriteNoContent(ctx *fasthttp.RequestCtx) {
	ctx.Response.ResetBody()
	ctx.Response.Header.SetNoDefaultContentType(true)
	ctx.Response.SetStatusCode(fasthttp.StatusNoContent)
}

// WriteError renders e: status, JSON body, X-Queen-Request-Id, Retry-After, WWW-Authenticate and Allow where the code has them. With
// e.Close the connection ends after the answer, lingering so that the answer survives input that is still coming.
func WriteError(ctx *fasthttp.RequestCtx, e *wire.Error, requestID string) {
	h := &ctx.Response.Header
	SetRequestID(h, requestID)
	if s := e.RetryAfterSeconds(); s > 0 {
		h.Set(wire.HeaderRetryAfter, strconv.Itoa(s))
	}
	if e.Code.Status() == fasthttp.StatusUnauthorized {
		h.Set(fasthttp.HeaderWWWAuthenticate, "Bearer")
	}
	if e.Allow != "" {
		h.Set(fasthttp.HeaderAllow, e.Allow)
	}
	if e.Close {
		CloseAfter(ctx)
	}
	h.SetStatusCode(e.Code.Status())
	h.SetContentType(ContentTypeJSON)
	var scratch [512]byte // on the stack; SetBody copies it to the response's pooled buffer
	ctx.Response.SetBody(e.AppendJSON(scratch[:0], requestID))
}

// SetWarnings puts the warnings of a request, if it has any, on its response.
func SetWarnings(h *fasthttp.ResponseHeader, p *wire.Parser) {
	if value := p.Header(); value != nil {
		h.SetBytesV(wire.HeaderWarning, value)
	}
}

// CloseAfter ends the connection after this answer, lingering until the client has read it.
func CloseAfter(ctx *fasthttp.RequestCtx) {
	ctx.SetConnectionClose()
	if c, ok := netconn.From(ctx.Conn()); ok {
		c.Linger()
	}
}

// HeadError turns the error with which fasthttp gave up on reading a request into a verdict. Its connection closes.
func HeadError(err error) *wire.Error {
	err = redactedError{err} // the access log shows the cause
	var small *fasthttp.ErrSmallBuffer
	var ne interface{ Timeout() bool }
	var e *wire.Error
	switch {
	case errors.As(err, &small):
		e = wire.Wrap(wire.HeadersTooLarge, err)
	case errors.Is(err, fasthttp.ErrBodyTooLarge):
		e = wire.Wrap(wire.PayloadTooLarge, err)
	case errors.As(err, &ne) && ne.Timeout():
		e = wire.Wrap(wire.SlowBody, err)
	default:
		e = wire.Wrap(wire.InvalidRequest, err)
	}
	e.Close = true
	return e
}
