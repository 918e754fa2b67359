package proxy

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
)

// change replaces acme by what f makes of a copy, for its key too.
func (w *world) change(f func(c *plans.Cluster, k *plans.Key)) {
	c, k := *w.contents.Clusters[0], *w.contents.Keys[0]
	k.Cluster = &c
	f(&c, &k)
	w.contents.Clusters = append([]*plans.Cluster{&c}, w.contents.Clusters[1:]...)
	w.contents.Keys = append([]*plans.Key{&k}, w.contents.Keys[1:]...)
	w.cluster = &c
	w.publish()
}

// TestFirstRefusalInEvaluationOrderWins builds a request that every step refuses and repairs one fault after the
// other, from the front: each time the next step's answer comes.
func TestFirstRefusalInEvaluationOrderWins(t *testing.T) {
	t.Parallel()
	w := setup(t, options{contents: func(w *world) {
		w.contents.Keys[0].Scopes = plans.ScopeRead
		w.cluster.Status = plans.Suspended
		w.cluster.Limits = plans.Limits{RequestsPerSecond: one(0.001), RequestsBurst: one(1.0), MaxBodyBytes: one(int64(30))}
	}})
	line, host, key := "Content-Length : 43", "unknown.example.com", "qk_live_wrong"
	path, body := "/api/v1/../push", "{"
	request := func() string {
		return "POST " + path + " HTTP/1.1\r\nHost: " + host + "\r\nAuthorization: " + key + "\r\n" + line + "\r\n\r\n" + body
	}
	for i, step := range []struct {
		status int
		code   string
		repair func()
	}{
		{400, "invalid_request", func() { line = "Content-Length: 43"; body = aPush }},
		{400, "invalid_request", func() { path = "/api/v1/nothing" }},
		{404, "route_blocked", func() { path = "/internal/v1/tenants/usage" }},
		{404, "route_blocked", func() { path = "/livez" }},
		{404, "route_blocked", func() { path = "/api/v1/push" }},
		{401, "unauthorized", func() { key = w.key }},
		{421, "cluster_unknown", func() { host = "zeta.example.com" }},
		{403, "forbidden", func() { host = "acme.example.com" }},
		{403, "cluster_suspended", func() { w.change(func(c *plans.Cluster, _ *plans.Key) { c.Status = plans.Paused }) }},
		{429, "rate_limited", func() { w.change(func(c *plans.Cluster, _ *plans.Key) { c.Status = plans.Active }) }},
		{403, "forbidden", func() {
			w.change(func(c *plans.Cluster, k *plans.Key) { k.Scopes = plans.ScopeRead | plans.ScopeProduce })
			if r := w.ask(w.head("GET", "/api/v1/resources/queues")); r.StatusCode != 201 {
				t.Fatalf("the last request token: got %d %q", r.StatusCode, r.body)
			}
		}},
		{429, "rate_limited", func() {
			w.change(func(c *plans.Cluster, _ *plans.Key) {
				c.Limits.RequestsPerSecond, c.Limits.MaxBodyBytes = nil, one(int64(0))
			})
		}},
		{403, "quota_exceeded", func() {
			w.change(func(c *plans.Cluster, _ *plans.Key) { c.Limits.MaxBodyBytes = one(int64(30)) })
		}},
		{413, "payload_too_large", func() {
			w.change(func(c *plans.Cluster, _ *plans.Key) { c.Limits.MaxBodyBytes = nil })
			body = strings.Replace(aPush, "payload", "paydirt", 1)
		}},
		{400, "invalid_request", func() {
			w.change(func(c *plans.Cluster, _ *plans.Key) {
				c.Limits.MessagesPerSecond, c.Limits.MessagesBurst = one(0.0), one(0.0)
			})
			body = aPush
		}},
		{403, "quota_exceeded", func() {
			w.change(func(c *plans.Cluster, _ *plans.Key) { c.Limits.MessagesPerSecond = nil })
		}},
		{201, "", func() {}},
	} {
		c := w.dial()
		c.send(request())
		r := c.read()
		if r.StatusCode != step.status || r.code() != step.code {
			t.Errorf("step %d: got %d %q, want %d %s", i, r.StatusCode, r.body, step.status, step.code)
		}
		if id := r.Header.Get("X-Queen-Request-Id"); id == "" || r.code() != "" && !strings.Contains(r.body, id) {
			t.Errorf("step %d: request id %q in %q", i, id, r.body)
		}
		if scheme := r.Header.Get("Www-Authenticate"); (scheme == "Bearer") != (step.status == 401) {
			t.Errorf("step %d: WWW-Authenticate %q with %d", i, scheme, step.status)
		}
		if step.status == 429 && r.Header.Get("Retry-After") == "" {
			t.Errorf("step %d: no Retry-After", i)
		}
		if strings.Contains(r.body, "timeout") || strings.Contains(r.body, "connection") {
			t.Errorf("step %d: %q makes old clients spin", i, r.body)
		}
		step.repair()
	}
}

// The request rate is checked before the body is parsed, and the message rate afterwards.
func TestAMalformedPushWhileARateIsSpent(t *testing.T) {
	t.Parallel()
	for rate, c := range map[string]struct {
		limits plans.Limits
		status int
	}{
		"requests": {plans.Limits{RequestsPerSecond: one(0.001), RequestsBurst: one(1.0)}, 429},
		"messages": {plans.Limits{MessagesPerSecond: one(0.001), MessagesBurst: one(1.0)}, 400},
	} {
		w := setup(t, options{contents: func(w *world) { w.cluster.Limits = c.limits }})
		for _, want := range []int{201, 429} {
			if r := w.ask(w.push(aPush)); r.StatusCode != want {
				t.Fatalf("%s: a valid push got %d %q, want %d", rate, r.StatusCode, r.body, want)
			}
		}
		if r := w.ask(w.push("{")); r.StatusCode != c.status {
			t.Errorf("%s: got %d %q, want %d", rate, r.StatusCode, r.body, c.status)
		}
	}
}

func TestLimitedResponsesHaveLimitHeaders(t *testing.T) {
	t.Parallel()
	w := setup(t, options{contents: func(w *world) {
		w.cluster.Limits.RequestsPerSecond, w.cluster.Limits.RequestsBurst = one(1.0), one(3.0)
	}})
	policy := regexp.MustCompile(`^"req";q=3;w=3$`)
	state := regexp.MustCompile(`^"req";r=\d(;t=\d)?$`)
	for i, want := range []int{201, 201, 201, 429, 429} {
		r := w.ask(w.push(aPush))
		if r.StatusCode != want {
			t.Fatalf("request %d: got %d %q", i, r.StatusCode, r.body)
		}
		h := r.Header
		if h.Get("X-Queen-Limit-Name") != "req" || h.Get("X-Queen-Limit-Limit") != "3" || h.Get("X-Queen-Limit-Mode") != "enforce" ||
			h.Get("X-Queen-Limit-Remaining") != strconv.Itoa(max(0, 2-i)) || h.Get("X-Queen-Limit-Reset") == "" {
			t.Errorf("request %d: %v", i, h)
		}
		if !policy.MatchString(h.Get("RateLimit-Policy")) || !state.MatchString(h.Get("RateLimit")) {
			t.Errorf("request %d: %q %q", i, h.Get("RateLimit-Policy"), h.Get("RateLimit"))
		}
		if want == 429 && (r.code() != "rate_limited" || h.Get("Retry-After") == "" || !strings.Contains(r.body, `"limit":{"name":"req"`)) {
			t.Errorf("request %d: %v %q", i, h, r.body)
		}
	}
	t.Run("and on no other", func(t *testing.T) {
		w.change(func(c *plans.Cluster, _ *plans.Key) { c.Limits = plans.Limits{} })
		if h := w.ask(w.push(aPush)).Header; h.Get("X-Queen-Limit-Name") != "" || h.Get("RateLimit") != "" {
			t.Errorf("%v", h)
		}
	})
}

func TestDeliveriesAndDeletionsReachTheLedger(t *testing.T) {
	t.Parallel()
	w := setup(t, options{
		contents: func(w *world) {
			w.cluster.Limits.MessagesPerSecond, w.cluster.Limits.MessagesBurst = one(0.001), one(10.0)
			w.cluster.Limits.MaxQueues = one(int64(1))
		},
		broker: func(ctx *fasthttp.RequestCtx) {
			switch {
			case strings.HasPrefix(string(ctx.Path()), "/internal/"):
				ctx.SetBodyString(`{"names":[],"more":false}`)
			case ctx.IsGet():
				ctx.Response.Header.Set("X-Queen-Delivered", "8")
				ctx.SetBodyString(`{"messages":[]}`)
			case ctx.IsDelete():
				ctx.SetBodyString(`{}`)
			default:
				ctx.SetStatusCode(201)
			}
		},
	})
	if r := w.ask(w.push(aPush)); r.StatusCode != 201 || r.Header.Get("X-Queen-Limit-Name") == "" {
		t.Fatalf("got %d %q %v", r.StatusCode, r.body, r.Header)
	}
	second := strings.Replace(aPush, `"q"`, `"r"`, 1)
	if r := w.ask(w.push(second)); r.StatusCode != 403 || r.code() != "quota_exceeded" {
		t.Errorf("a second queue: got %d %q", r.StatusCode, r.body)
	}
	if r := w.ask(w.head("DELETE", "/api/v1/resources/queues/q")); r.StatusCode != 200 {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
	if r := w.ask(w.push(second)); r.StatusCode != 201 {
		t.Errorf("after the deletion: got %d %q", r.StatusCode, r.body)
	}
	// Two messages were pushed and eight delivered: the burst of ten is used up.
	if r := w.ask(w.head("GET", "/api/v1/pop/queue/q")); r.StatusCode != 200 {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
	if r := w.ask(w.push(second)); r.StatusCode != 429 {
		t.Errorf("after the delivery: got %d %q", r.StatusCode, r.body)
	}
}

// A name counts when something was stored under it, or may have been, and not because somebody tried.
func TestFailedPushReservesNoName(t *testing.T) {
	t.Parallel()
	for what, c := range map[string]struct {
		status int
		body   string
		queues int
	}{
		"stored":                     {201, `[{"index":0}]`, 1},
		"refused by the broker":      {400, `{"code":"invalid_request","outcome":"none"}`, 0},
		"failed without effect":      {503, `{"code":"broker_overloaded","outcome":"none"}`, 0},
		"failed, and nobody can say": {500, `{"code":"internal","outcome":"unknown"}`, 1},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			w := setup(t, options{
				contents: func(w *world) { w.cluster.Limits.MaxQueues = one(int64(3)) },
				broker: func(ctx *fasthttp.RequestCtx) {
					if strings.HasPrefix(string(ctx.Path()), "/internal/") {
						ctx.SetBodyString(`{"names":[]}`)
						return
					}
					ctx.SetStatusCode(c.status)
					ctx.SetBodyString(c.body)
				},
			})
			if r := w.ask(w.push(aPush)); r.StatusCode != c.status {
				t.Fatalf("got %d %q", r.StatusCode, r.body)
			}
			limits := w.gateway.limiter.Status(t.Context(), w.cluster, time.Now()).Limits
			queues := slices.IndexFunc(limits, func(l quota.LimitStatus) bool { return l.Name == plans.LimitQueues })
			if n := limits[queues].Used; n == nil || *n != int64(c.queues) {
				t.Errorf("the cluster is counted with %v queues, want %d", n, c.queues)
			}
		})
	}
}

func TestNamesAreListedPageByPage(t *testing.T) {
	t.Parallel()
	w := setup(t, options{
		contents: func(w *world) { w.cluster.Limits.MaxQueues = one(int64(3)) },
		broker: func(ctx *fasthttp.RequestCtx) {
			q := ctx.QueryArgs()
			switch {
			case !strings.HasPrefix(string(ctx.Path()), "/internal/"):
				ctx.SetStatusCode(201)
			case string(q.Peek("after_queue")) == "b&" && string(q.Peek("after_partition")) == "p":
				ctx.SetBodyString(`{"names":[{"queue":"c","partition":""}],"more":false}`)
			default:
				ctx.SetBodyString(`{"names":[{"queue":"a","partition":""},{"queue":"b&","partition":"p"}],"more":true}`)
			}
		},
	})
	for queue, status := range map[string]int{"a": 201, "c": 201, "d": 403} {
		if r := w.ask(w.push(strings.Replace(aPush, `"q"`, `"`+queue+`"`, 1))); r.StatusCode != status {
			t.Errorf("%s: got %d %q, want %d", queue, r.StatusCode, r.body, status)
		}
	}
}
