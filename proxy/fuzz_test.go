package proxy

import (
	"bufio"
	"bytes"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/wire"
)

// FuzzTarget holds what is forwarded against what was judged: a broker that reads the canonical request with net/http
// and package wire comes to the same route, parameters and query.
func FuzzTarget(f *testing.F) {
	for _, s := range []string{
		"/api/v1/pop/queue/q", "//api/v1/pop/queue/q?wait=true&timeout=5", "/api/v1/pop/queue/a%2Fb/partition/c%20d?batch=3&consumerGroup=g%26h",
		"/api/v1/pop/queue/q?wait=%74rue", "/api/v1/pop/queue/q?wait=true&wait=false", "/api/v1/pop/queue/%2e%2e", "/api/v1/pop/queue/../push",
		"/api/v1/pop/queue/q%00", "/api/v1/pop/queue/q?consumerGroup=%0d%0aX-Queen-Tenant:%20x", "/api/v1/resources/queues?stats=cached&&x",
		"/api/v1/resources/queues/%F0%9F%90%98?a=b+c", "http://acme.example.com/api/v1/resources/queues?x", "http://acme.example.com", "*",
		"/api/v1/pop/queue/q?timeout=99999999999&subscriptionFrom=now", "/api/v1/resources/queues?%zz",
	} {
		f.Add(s)
	}
	host := []byte("acme.example.com")
	f.Fuzz(func(t *testing.T, target string) {
		path, query, e := edge.SplitTarget([]byte(target), host)
		if e != nil {
			return
		}
		route, params, err := wire.Match("GET", path)
		if err != nil || route.Class == wire.ClassBlocked {
			return
		}
		ex := &exchange{route: route, params: params, id: "r"}
		if route.Cost == wire.CostDelivery {
			if ex.pop, err = wire.ParsePopQuery(query); err != nil {
				return
			}
		} else {
			if _, ok := edge.AppendQuery(nil, query); !ok {
				return
			}
			ex.query = query
		}
		sent := appendRequestHeaders(nil, ex, &upstream.Token{Headers: []byte("A: b\r\n")}, tracing.Span{}, "broker:1", ex.pop.Timeout, 0)
		r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(sent)))
		if err != nil {
			t.Fatalf("%q is forwarded as %q: %v", target, sent, err)
		}
		if len(r.Header) != 2 {
			t.Fatalf("%q brings headers of its own: %q", target, sent)
		}
		gotPath, gotQuery, _ := strings.Cut(r.RequestURI, "?")
		gotRoute, gotParams, err := wire.Match(r.Method, []byte(gotPath))
		if err != nil || gotRoute != route || gotParams != params {
			t.Fatalf("%q was judged as %s %q and is forwarded as %s %q: %v", target, route.Pattern, params, gotPath, gotParams, err)
		}
		if route.Cost == wire.CostDelivery {
			got, err := wire.ParsePopQuery([]byte(gotQuery))
			want := ex.pop
			if want.Wait {
				want.TimeoutGiven = true
			}
			want.Timeout, got.Timeout = want.Timeout.Truncate(time.Millisecond), got.Timeout.Truncate(time.Millisecond)
			if err != nil || got != want {
				t.Fatalf("%q was judged as %+v and is forwarded as %q, %+v: %v", target, want, gotQuery, got, err)
			}
			return
		}
		again, ok := edge.AppendQuery(nil, []byte(gotQuery))
		if !ok || string(again) != gotQuery {
			t.Fatalf("%q is forwarded as %q, which is not canonical: %q", target, gotQuery, again)
		}
		was := (&http.Request{URL: r.URL}).URL.Query()
		for key := range was {
			if strings.ContainsAny(key, "\r\n\x00") {
				t.Fatalf("%q is forwarded with key %q", target, key)
			}
		}
	})
}
