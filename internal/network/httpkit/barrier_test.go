package httpkit

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/wire"
)

func TestBarrierCountsAndAnswers(t *testing.T) {
	t.Parallel()
	n := prometheus.NewCounter(prometheus.CounterOpts{Name: "panics"})
	var ctx fasthttp.RequestCtx
	Barrier(slog.New(slog.DiscardHandler), n, func(ctx *fasthttp.RequestCtx) {
		ctx.Response.Header.Set(wire.HeaderRequestID, "abc")
		panic("broken invariant")
	})(&ctx)
	if got := testutil.ToFloat64(n); got != 1 {
		t.Errorf("counted %v panics, want 1", got)
	}
	b := string(ctx.Response.Body())
	if ctx.Response.StatusCode() != 500 || !strings.Contains(b, `"request_id":"abc"`) || !strings.Contains(b, `"outcome":"unknown"`) || strings.Contains(b, "broken") {
		t.Errorf("got %d %s", ctx.Response.StatusCode(), b)
	}
}
