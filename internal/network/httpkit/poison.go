package httpkit

import (
	"iter"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/poison"
)

// PoisonOnRelease wraps a server's handler so that each request and response is overwritten before the server reuses it. It
// returns next itself unless poison.Enabled.
func PoisonOnRelease(next fasthttp.RequestHandler) fasthttp.RequestHandler {
	if !poison.Enabled {
		return next
	}
	return func(ctx *fasthttp.RequestCtx) {
		next(ctx)
		ctx.SetUserValue(poisoner{}, poisoner{ctx})
	}
}

// poisoner is a user value. fasthttp closes those after it has written the response, and before it resets anything else.
type poisoner struct{ ctx *fasthttp.RequestCtx }

// Close implements io.Closer.
func (p poisoner) Close() error {
	PoisonResponse(&p.ctx.Response)
	r, uri := &p.ctx.Request, p.ctx.URI()
	for name, value := range uri.QueryArgs().All() {
		poison.Bytes(name, value)
	}
	for _, path := range [...][]byte{r.Header.RequestURI(), uri.Path()} {
		if string(path) != "/" { // may be a constant of fasthttp
			poison.Bytes(path)
		}
	}
	poisonHeaders(r.Header.All())
	poison.Bytes(r.Header.RawHeaders(), uri.Host(), uri.PathOriginal(), uri.QueryString())
	if !r.IsBodyStream() {
		poison.Bytes(r.Body())
	}
	return nil
}

// PoisonResponse overwrites a response that is about to be reset or released, if poison.Enabled.
func PoisonResponse(r *fasthttp.Response) {
	if !poison.Enabled {
		return
	}
	poisonHeaders(r.Header.All())
	if !r.IsBodyStream() {
		pooled := r.SwapBody(nil) // unlike Body, it never returns the caller's memory from SetBodyRaw
		poison.Bytes(pooled)
		r.SwapBody(pooled)
	}
}

func poisonHeaders(all iter.Seq2[[]byte, []byte]) {
	for name, value := range all {
		switch string(name) {
		case fasthttp.HeaderConnection, fasthttp.HeaderContentType: // may be constants of fasthttp
		default:
			poison.Bytes(value)
		}
	}
}
