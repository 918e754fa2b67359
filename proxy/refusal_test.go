package proxy

import (
	"encoding/binary"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/wire"
)

func holding(d time.Duration) func(*Config) { return func(c *Config) { c.RefusalHold = d } }

// spendBudget puts the cluster's budget of refusals in debt for the rest of the test.
func (w *world) spendBudget() {
	w.gateway.limiter.DelayRefusal(w.cluster, 2*fair.RefusalBurst, 0, time.Now().Add(time.Hour))
}

func (w *world) spendAddressBudget() {
	for _, kind := range []edge.RequestKind{{}, {Mount: true}, {Authorization: true}, {Mount: true, Authorization: true}} {
		budget := w.gateway.addressRefusals.Of(netip.MustParseAddr("127.0.0.1"), kind)
		budget.Charge(2*fair.RefusalBurst, fair.RefusalRate, time.Now().Add(time.Hour))
	}
}

func (r reply) delay() time.Duration {
	ms, _ := strconv.Atoi(r.Header.Get(headerDelayed))
	return time.Duration(ms) * time.Millisecond
}

func TestEveryKindOfRefusalIsDelayedBeyondItsBudget(t *testing.T) {
	t.Parallel()
	limit := func(set func(*plans.Limits)) func(*world) { return func(w *world) { set(&w.cluster.Limits) } }
	push := func(w *world) string { return w.push(aPush) }
	for name, c := range map[string]struct {
		contents  func(*world)
		request   func(*world) string
		status    int
		byAddress bool
	}{
		"malformed body": {nil, func(w *world) string { return w.push(`{"items":7}`) }, 400, false},
		"payload":        {limit(func(l *plans.Limits) { l.MaxPayloadBytes = one(int64(1)) }), push, 413, false},
		"declared size":  {limit(func(l *plans.Limits) { l.MaxBodyBytes = one(int64(1)) }), push, 413, false},
		"quota":          {limit(func(l *plans.Limits) { l.MonthlyMessages = one(int64(0)) }), push, 403, false},
		"suspended":      {func(w *world) { w.cluster.Status = plans.Suspended }, push, 403, false},
		"paused":         {func(w *world) { w.cluster.Status = plans.Paused }, push, 429, false},
		"broker":         {nil, push, 503, false},
		"unknown route":  {nil, func(w *world) string { return w.head("GET", "/api/v1/absent") }, 404, false},
		"no key":         {nil, func(*world) string { return "GET /api/v1/resources/queues HTTP/1.1\r\nHost: localhost\r\n\r\n" }, 401, true},
		"mount":          {nil, func(*world) string { return "GET /mounted/ HTTP/1.1\r\nHost: localhost\r\n\r\n" }, 404, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			hold := 5 * time.Millisecond
			if c.status == 429 || c.status == 503 {
				hold = time.Second // their Retry-After allows only whole seconds
			}
			w := setup(t, options{
				config: holding(hold), contents: c.contents, mounts: []Mount{{Prefix: "/mounted/", Handler: http.NotFoundHandler()}},
				broker: func(ctx *fasthttp.RequestCtx) {
					httpkit.WriteError(ctx, &wire.Error{Code: wire.BrokerOverloaded, RetryAfter: 3 * time.Second}, "id")
				},
			})
			prompt := w.ask(c.request(w))
			if c.byAddress {
				w.spendAddressBudget()
			} else {
				w.spendBudget()
			}
			begin := time.Now()
			late := w.ask(c.request(w))
			if prompt.StatusCode != c.status || prompt.delay() != 0 {
				t.Fatalf("within the budget: got %d %q after %v", prompt.StatusCode, prompt.body, prompt.delay())
			}
			if late.StatusCode != c.status || late.code() != prompt.code() || late.delay() == 0 || time.Since(begin) < late.delay() {
				t.Fatalf("beyond it: got %d %q after %v, with a stated delay of %v", late.StatusCode, late.body, time.Since(begin), late.delay())
			}
			var before, after struct {
				Millis int64 `json:"retry_after_ms"`
			}
			if json.Unmarshal([]byte(prompt.body), &before) == nil && before.Millis > 0 {
				if err := json.Unmarshal([]byte(late.body), &after); err != nil || after.Millis != before.Millis-late.delay().Milliseconds() {
					t.Errorf("retry after %d ms, want %d less the delay of %v: %v", after.Millis, before.Millis, late.delay(), err)
				}
			}
			if n := w.counted("queengate_quota_decisions_total", "limit", "refusals", "verdict", "deny"); (n == 1) == c.byAddress {
				t.Errorf("%v of the cluster's refusals are counted as delayed", n)
			}
		})
	}
}

func TestLongestDelayOfARefusal(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: holding(time.Second)})
	w.spendBudget()
	const large, ms = 1 << 20, time.Millisecond
	for name, c := range map[string]struct {
		bytes                   int
		newConn, first          bool
		pause, retryAfter, want time.Duration
	}{
		"no pause":                           {want: fair.MaxRefusalDelay},
		"a large body after a pause":         {bytes: large, pause: time.Second, want: fair.MaxRefusalDelay},
		"a new connection":                   {newConn: true, first: true, want: time.Second},
		"an old connection's first refusal":  {bytes: large, first: true, want: time.Second},
		"a retry a fifth early":              {pause: 800 * ms, want: 800 * ms},
		"after a second's pause":             {pause: time.Second, retryAfter: time.Second},
		"tokens arrive soon":                 {bytes: large, retryAfter: 50 * ms, want: 50 * ms},
		"Retry-After keeps its last second":  {bytes: large, retryAfter: 3 * time.Second, want: 2 * time.Second},
		"Retry-After has a part of a second": {bytes: large, retryAfter: 2500 * ms, want: 2 * time.Second},
	} {
		for range 100 { // long delays are random
			ex := &exchange{cluster: w.cluster, authorized: true, firstOnConn: c.newConn, sawRefusal: !c.first, pause: c.pause}
			if got := w.gateway.chargeRefusal(ex, c.bytes, false, c.retryAfter); got > c.want || got < min(c.want, time.Second) {
				t.Fatalf("%s: delay %v, want up to %v", name, got, c.want)
			}
		}
	}
}

func TestADelayAddsNothingToTheRetryAfterHeader(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: holding(time.Second)})
	w.spendBudget()
	for wait := 1010 * time.Millisecond; wait < 6*time.Second; wait += 10 * time.Millisecond {
		for _, sawRefusal := range []bool{false, true} {
			delay := w.gateway.chargeRefusal(&exchange{cluster: w.cluster, authorized: true, sawRefusal: sawRefusal}, 0, false, wait)
			if total := delay + wholeSeconds(wait-delay); delay < time.Second || total < wait || total > wholeSeconds(wait) {
				t.Fatalf("a wait of %v takes %v after a delay of %v", wait, total, delay)
			}
		}
	}
}

func TestAnSDKIsDelayedOnlyBriefly(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: holding(time.Second), contents: func(w *world) { w.cluster.Status = plans.Paused }})
	w.spendBudget()
	for _, agent := range []string{"billing/1.4 queengate-go/v0.8.0", "queengate-python/0.8.0", "queengate-typescript"} {
		if r := w.ask(w.push(aPush, "User-Agent: "+agent)); r.StatusCode != 429 || r.delay() != maxSDKDelay {
			t.Errorf("%s: got %d with a stated delay of %v", agent, r.StatusCode, r.delay())
		}
	}
}

// Clients that start together and are each refused twice look like a flood for a moment.
func TestAFleetThatStartsTogetherIsNotDelayed(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: holding(time.Second)})
	for i := range 2 * 800 {
		if delay := w.gateway.chargeRefusal(&exchange{cluster: w.cluster, authorized: true, firstOnConn: i%2 == 0}, 1000, false, time.Second); delay != 0 {
			t.Fatalf("refusal %d is delayed by %v", i, delay)
		}
	}
}

func TestAHeldRefusalBlocksNothingElse(t *testing.T) {
	t.Parallel()
	w := setup(t, options{
		config:   func(c *Config) { c.RefusalHold, c.MaxHeldRefusals = time.Hour, 1 },
		contents: func(w *world) { w.cluster.Limits.MaxPayloadBytes = one(int64(100)) },
	})
	w.spendBudget()
	tooLarge := w.push(`{"items":[{"queue":"q","payload":"` + strings.Repeat("x", 1<<20) + `"}]}`)
	held := w.dial()
	held.send(tooLarge)
	testkit.Eventually(t, testkit.Patience, "the held refusal", func() bool { return w.gateway.heldRefusals.Load() == 1 })
	if used := w.gateway.budget.Used(); used != 0 {
		t.Errorf("the held refusal keeps %d bytes of the body budget", used)
	}
	w.wantStatus(w.ask(w.push(aPush)), 201)
	held.Close()
	hold := func(c *plans.Cluster) bool {
		return w.gateway.reserveHold(&exchange{cluster: c, authorized: true, load: w.gateway.loads.Cluster(c.ID)}, time.Second)
	}
	testkit.Eventually(t, testkit.Patience, "the end of the delay", func() bool { return hold(w.cluster) })
	if r := w.ask(tooLarge); r.StatusCode != 413 || r.delay() != 0 {
		t.Errorf("beyond MaxHeldRefusals: got %d with a stated delay of %v", r.StatusCode, r.delay())
	}
	if !hold(w.other) {
		t.Error("one cluster has used up another's MaxHeldRefusals")
	}
}

func TestARefusalThatAShutdownReleasesHasATrueRetryAfter(t *testing.T) {
	t.Parallel()
	const wait = 1000 * time.Hour // longer than the delay, of which the shutdown leaves hours
	for name, contents := range map[string]func(*world){
		"broker": nil,
		"gateway": func(w *world) {
			w.cluster.Limits.MessagesPerSecond, w.cluster.Limits.MessagesBurst = one(1/wait.Seconds()), one(1.0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := setup(t, options{config: holding(time.Hour), contents: contents, broker: func(ctx *fasthttp.RequestCtx) {
				if name == "gateway" {
					ctx.SetStatusCode(201)
					return
				}
				httpkit.WriteError(ctx, &wire.Error{Code: wire.BrokerOverloaded, RetryAfter: wait}, "id")
			}})
			w.ask(w.push(aPush))
			waitOf := func(r reply) (header, body, reset time.Duration) {
				var e struct {
					Millis int64 `json:"retry_after_ms"`
					Limit  struct {
						Reset float64 `json:"reset_s"`
					}
				}
				seconds, err := strconv.Atoi(r.Header.Get("Retry-After"))
				if err != nil || json.Unmarshal([]byte(r.body), &e) != nil {
					t.Fatalf("got %d %v %s", r.StatusCode, r.Header, r.body)
				}
				return time.Duration(seconds) * time.Second, time.Duration(e.Millis) * time.Millisecond, time.Duration(e.Limit.Reset * 1e9)
			}
			begin := time.Now()
			_, want, wantReset := waitOf(w.ask(w.push(aPush)))

			w.spendBudget()
			c := w.dial()
			c.send(w.push(aPush))
			testkit.Eventually(t, testkit.Patience, "the held refusal", func() bool { return w.gateway.heldRefusals.Load() == 1 })
			w.stop()
			released := c.read()
			passed := time.Since(begin) + 2*time.Millisecond // with rounding
			header, body, reset := waitOf(released)
			if body < want-passed || header < body || reset < wantReset-passed || released.delay() > passed {
				t.Errorf("after %v of %v: got %v %s", passed, want, released.Header, released.body)
			}
		})
	}
}

func TestAFloodKeepsItsConnection(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: holding(time.Millisecond), contents: func(w *world) { w.cluster.Status = plans.Paused }})
	w.spendBudget()
	c := w.dial()
	for _, size := range []int{100, 100_000, 100} {
		c.send(w.push(strings.Repeat(" ", size)))
		if r := c.read(); r.StatusCode != 429 || r.Close {
			t.Fatalf("%d bytes: got %d %v", size, r.StatusCode, r.Header)
		}
	}
}

func TestAnotherTenantCannotSpendAClustersBudget(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: holding(time.Millisecond)})
	w.gateway.limiter.DelayRefusal(w.other, 2*fair.RefusalBurst, 0, time.Now().Add(time.Hour))
	for _, credential := range []string{w.key, w.token(uuid.Nil)} {
		r := w.ask("GET /api/v1/resources/queues HTTP/1.1\r\nHost: zeta.example.com\r\nAuthorization: Bearer " + credential + "\r\n\r\n")
		if r.StatusCode < 400 || r.delay() != 0 {
			t.Errorf("got %d with a stated delay of %v", r.StatusCode, r.delay())
		}
	}
}

func TestAKafkaConnectionWaitsAfterARequestThatThePlanHasNotPaidFor(t *testing.T) {
	t.Parallel()
	const hold = 200 * time.Millisecond
	ln := listen(t)
	w := setup(t, options{config: holding(hold), kafka: ln})
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	c := w.client(conn)
	call := func(req kmsg.Request) {
		t.Helper()
		c.send(string(new(kmsg.RequestFormatter).AppendRequest(nil, req, 0)))
		var size uint32
		if err := binary.Read(c.br, binary.BigEndian, &size); err != nil {
			t.Fatal(err)
		}
		if _, err := io.CopyN(io.Discard, c.br, int64(size)); err != nil {
			t.Fatal(err)
		}
	}
	delayed := func() float64 {
		return w.counted("queengate_quota_decisions_total", "limit", "refusals", "verdict", "deny")
	}
	w.spendBudget()
	call(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	call(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00any\x00" + w.key)})
	call(&kmsg.InitProducerIDRequest{})
	call(&kmsg.InitProducerIDRequest{})
	if n := delayed(); n != 0 {
		t.Fatalf("%v accepted requests were delayed", n)
	}
	begin := time.Now()
	call(&kmsg.ProduceRequest{Version: 8, Acks: -1, Topics: []kmsg.ProduceRequestTopic{
		{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: make([]byte, 1<<20)}}}, // not a valid batch
	}})
	call(&kmsg.InitProducerIDRequest{})
	if n := delayed(); n != 1 || time.Since(begin) < hold {
		t.Errorf("%v requests were delayed, and the next was answered after %v", n, time.Since(begin))
	}
}
