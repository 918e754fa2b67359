package httpapi

import (
	"bytes"
	"testing"

	"github.com/valyala/fasthttp"
)

func TestAnOwnedBodyOutlivesItsRequest(t *testing.T) {
	t.Parallel()
	for _, size := range []int{0, 1, maxCopiedBody, maxCopiedBody + 1} {
		ctx, sent := &fasthttp.RequestCtx{}, bytes.Repeat([]byte("a"), size)
		ctx.Request.KeepBodyBuffer = true // reuses the buffer every time, unlike a pool
		ctx.Request.SetBody(sent)
		x := NewExchange(ctx, nil)
		borrowed := x.Body
		x.OwnBody()
		if len(ctx.Request.Body()) > 0 || size > maxCopiedBody && &x.Body[0] != &borrowed[0] {
			t.Errorf("a body of %d bytes is in memory twice", size)
		}
		ctx.Request.SetBody(bytes.Repeat([]byte("b"), size))
		if !bytes.Equal(x.Body, sent) {
			t.Errorf("the next request changed a body of %d bytes", size)
		}
	}
}
