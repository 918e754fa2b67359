package proxy

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/wire"
)

func TestErrorsAndWarningsLinkToTheManualIfItIsServed(t *testing.T) {
	t.Parallel()
	console := Mount{Prefix: "/console", Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusConflict)
		_, _ = w.Write(append((&wire.Error{Code: wire.Conflict}).AppendJSON(nil, "r"), '\n'))
	})}
	broker := func(ctx *fasthttp.RequestCtx) {
		httpkit.WriteError(ctx, &wire.Error{Code: wire.NotFound, Members: `"value":{"a":1,"code":"forbidden"}`}, "r")
	}
	for _, mounts := range [][]Mount{{console}, {console, {Prefix: manualPath, Handler: http.NotFoundHandler()}}} {
		w, served := setup(t, options{broker: broker, mounts: mounts}), len(mounts) == 2
		for request, code := range map[string]string{
			w.push(`{"items":7}`): "invalid_request", w.head("GET", "/api/v1/resources/queues/q"): "not_found", w.head("GET", "/console"): "conflict",
		} {
			var got struct{ Code, Docs string }
			r := w.ask(request)
			if err := json.Unmarshal([]byte(r.body), &got); err != nil || got.Code != code || (got.Docs == "/docs/reference/errors#"+code) != served {
				t.Errorf("manual served: %v: got %s (%v), want the code %s", served, r.body, err, code)
			}
			if link := r.Header.Get("Link"); link != "" {
				t.Errorf("a response without warnings has the link %s", link)
			}
		}
		if link := w.ask(w.push(aPush, "X-Queen-Colour: 5")).Header.Get("Link"); (link == warningsLink) != served {
			t.Errorf("manual served: %v: a response with a warning has the link %q", served, link)
		}
	}
}

func TestOtherBodiesGetNoLink(t *testing.T) {
	t.Parallel()
	const known = `{"error":"x","code":"forbidden"}`
	for body, status := range map[string]int{
		known: 200, "": 404, "not found\n": 404, `{"error":"x","code":"of_a_later_release"}`: 400, "[" + known + "]": 400, `,"code":"`: 400,
	} {
		var r fasthttp.Response
		r.SetStatusCode(status)
		r.SetBodyString(body)
		if (&Gateway{servesManual: true}).linkError(&r); string(r.Body()) != body {
			t.Errorf("%d %q became %q", status, body, r.Body())
		}
	}
}

func TestLinkingARefusalDoesNotAllocate(t *testing.T) {
	g := &Gateway{servesManual: true}
	e := &wire.Error{Code: wire.RateLimited, Limit: &wire.Limit{Name: "msgs", Limit: 20, Used: 14.755, Unit: "messages_per_second"}}
	var ctx fasthttp.RequestCtx
	ctx.Response.SwapBody(make([]byte, 0, 1024))
	allocs := testing.AllocsPerRun(100, func() {
		httpkit.WriteError(&ctx, e, "01a2b032-1622-7ca8-8ff5-84f74ef13e67")
		g.linkError(&ctx.Response)
	})
	if body := string(ctx.Response.Body()); allocs > 0 || !strings.HasSuffix(body, `},"docs":"/docs/reference/errors#rate_limited"}`) {
		t.Errorf("got %v allocations and %s", allocs, body)
	}
}
