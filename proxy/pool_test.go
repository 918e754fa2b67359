package proxy

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/wire"
)

func TestAnotherBrokerTakesARequestOfWhichNothingWasSent(t *testing.T) {
	t.Parallel()
	dead := refusing(t)
	var asked atomic.Int64
	alive := rawBroker(t, func(c net.Conn, _ *http.Request, _ string) bool {
		asked.Add(1)
		answerJSON(c, "201 Created", "[]")
		return true
	})
	w := setup(t, options{address: alive, config: func(c *Config) {
		c.Brokers = map[string][]string{"c1": {"http://" + dead, "http://" + alive}}
		c.ProbeInterval = time.Hour // the first probe aside, only attempts tell
	}})
	for range 5 {
		w.change(func(c *plans.Cluster, _ *plans.Key) { c.BrokerTenant = uuid.New() })
		if r := w.ask(w.push(aPush)); r.StatusCode != 201 {
			t.Fatalf("got %d %q", r.StatusCode, r.body)
		}
	}
	if n := asked.Load(); n != 5 {
		t.Errorf("%d requests arrived, want 5", n)
	}
}

// crew is a world with n scripted brokers. The tenant's home is brokers[0]; the others follow by address.
func crew(t *testing.T, n int, config func(*Config), broker fasthttp.RequestHandler) (*world, []*scripted) {
	t.Helper()
	var all []*scripted
	var urls []string
	for range n {
		b := newScripted(t, broker)
		all = append(all, b)
		urls = append(urls, "http://"+b.address)
	}
	w := setup(t, options{
		address: all[0].address,
		config: func(c *Config) {
			c.SlowStart = -1
			if config != nil {
				config(c)
			}
		},
		contents: func(w *world) { w.contents.Cells[0].BaseURL = strings.Join(urls, ",") },
	})
	p, err := w.gateway.pools.Get(w.gateway.cache.Snapshot(), "c1")
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range all { // a first probe that begins later would undo what the answers of a test say
		testkit.Eventually(t, testkit.Patience, "the first probes", func() bool { return b.probed.livez.Load() && b.probed.readyz.Load() })
	}
	home := p.Fallback(upstream.HashKey(w.cluster.BrokerTenant, 0)).Address
	slices.SortFunc(all, func(a, b *scripted) int {
		if at := a.address == home; at != (b.address == home) {
			if at {
				return -1
			}
			return 1
		}
		return strings.Compare(a.address, b.address)
	})
	return w, all
}

// standingOf returns what the gateway knows of a broker.
func (w *world) standingOf(address string) *upstream.Broker {
	for _, b := range w.gateway.pools.All()[0].Brokers() {
		if b.Address == address {
			return b
		}
	}
	w.t.Fatalf("no broker %s", address)
	return nil
}

func TestACellsBrokersFollowTheSnapshot(t *testing.T) {
	t.Parallel()
	w, brokers := crew(t, 2, nil, nil)
	only := func(b *scripted) {
		cell := *w.contents.Cells[0]
		cell.BaseURL = "http://" + b.address
		w.contents.Cells[0] = &cell
		w.publish()
	}
	for _, b := range []*scripted{brokers[1], brokers[0]} {
		only(b)
		if got := w.gateway.pools.All()[0].Brokers(); len(got) != 1 || got[0].Address != b.address {
			t.Fatalf("the pool is %v, want %s", got, b.address)
		}
		if r := w.ask(w.push(aPush)); r.StatusCode != 201 {
			t.Fatalf("got %d %q", r.StatusCode, r.body)
		}
		await(t, b.seen)
	}
	testkit.Eventually(t, testkit.Patience, "the connections to a broker that is gone", func() bool { return brokers[1].conns.Load() == 0 })
}

// unspoolablePushes has the path and body of each kind of push that a broker does not spool.
var unspoolablePushes = map[string]string{
	"/api/v1/push?spool=false":                     aPush,
	"/api/v1/push?spool=false&spoolUnordered=true": aPush,
	"/api/v1/push":                                 `{"items":[{"queue":"q","transactionId":"x","payload":1,"dedupUntil":"started"}]}`,
}

func TestAnUnspoolablePushPrefersAReadyBroker(t *testing.T) {
	t.Parallel()
	for path, body := range unspoolablePushes {
		w, brokers := crew(t, 2, nil, nil)
		for i, b := range brokers { // once neither is ready, the tenant's own broker gives the reason
			b.unready.Store(true)
			testkit.Eventually(t, testkit.Patience, "the probes", func() bool { return !w.standingOf(b.address).Available(upstream.NeedReady) })
			w.ask(w.post(path, body))
			if len(brokers[1-i].seen) != 1 {
				t.Fatalf("%s: with %d unready brokers, broker %d did not get the push", path, i+1, 1-i)
			}
		}
	}
}

func TestAnUnspoolablePushToAnUnreachableBrokerHasNoEffect(t *testing.T) {
	t.Parallel()
	w := setup(t, options{address: refusing(t)})
	for path, body := range unspoolablePushes {
		if r := w.ask(w.post(path, body)); r.StatusCode != 503 || r.outcome() != "none" {
			t.Errorf("%s: got %d %s", path, r.StatusCode, r.body)
		}
	}
}

func TestAHeldPollGoesToABrokerThatIsNew(t *testing.T) {
	t.Parallel()
	w, brokers := crew(t, 2, nil, func(ctx *fasthttp.RequestCtx) { ctx.SetBodyString(`{"messages":[]}`) })
	brokers[0].unready.Store(true)
	cell := *w.contents.Cells[0]
	both := cell.BaseURL
	cell.BaseURL = "http://" + brokers[0].address
	w.contents.Cells[0] = &cell
	w.publish()
	testkit.Eventually(t, testkit.Patience, "the probes", func() bool { return !w.standingOf(brokers[0].address).Available(upstream.NeedReady) })
	c := w.dial()
	c.send(w.head("GET", waiting))
	testkit.Eventually(t, testkit.Patience, "the poll", func() bool { return w.slots() == 1 })
	again := cell
	again.BaseURL = both
	w.contents.Cells[0] = &again
	w.publish()
	if r := c.read(); r.StatusCode != 200 {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
	await(t, brokers[1].seen)
}

// TestDrainingBrokerIsAvoidedAfterItsFirstResponse holds that one answer with the header is enough: no probe has to come.
func TestDrainingBrokerIsAvoidedAfterItsFirstResponse(t *testing.T) {
	t.Parallel()
	w, brokers := crew(t, 2, func(c *Config) { c.ProbeInterval = time.Hour }, nil)
	stopping := fasthttp.RequestHandler(func(ctx *fasthttp.RequestCtx) {
		ctx.Response.Header.Set(wire.HeaderDraining, "true")
		ctx.SetStatusCode(201)
		ctx.SetBodyString("[]")
	})
	brokers[0].handler.Store(&stopping)
	r := w.ask(w.push(aPush))
	if r.StatusCode != 201 || r.Header.Get(wire.HeaderDraining) != "" {
		t.Errorf("got %d %v", r.StatusCode, r.Header)
	}
	await(t, brokers[0].seen)
	for range 3 {
		w.ask(w.push(aPush))
		await(t, brokers[1].seen)
	}
	if n := len(brokers[0].seen); n != 0 {
		t.Errorf("%d more requests went to a broker that stops", n)
	}
	if w.standingOf(brokers[0].address).IdleConns() != 0 {
		t.Error("connections to a broker that stops are kept")
	}
	// Nobody else is there: they serve until their drain delay is over.
	brokers[1].handler.Store(&stopping)
	w.ask(w.push(aPush))
	if r := w.ask(w.push(aPush)); r.StatusCode != 201 {
		t.Errorf("a push without a broker that stays: got %d %q", r.StatusCode, r.body)
	}
	if r := w.ask(w.head("GET", "/api/v1/resources/queues")); r.StatusCode != 201 {
		t.Errorf("a read without a broker that stays: got %d %q", r.StatusCode, r.body)
	}
}

// TestAPollOfABrokerThatStopsIsParkedElsewhere has no other end of the pause in sight than the broker's word.
func TestAPollOfABrokerThatStopsIsParkedElsewhere(t *testing.T) {
	t.Parallel()
	w, brokers := crew(t, 2, func(c *Config) { c.ProbeInterval, c.pollPause = time.Hour, time.Hour }, func(ctx *fasthttp.RequestCtx) {
		ctx.SetContentType("application/json")
		ctx.SetBodyString(`{"messages":[1]}`)
	})
	stopping := fasthttp.RequestHandler(func(ctx *fasthttp.RequestCtx) {
		ctx.Response.Header.Set(wire.HeaderDraining, "true")
		ctx.SetStatusCode(204)
	})
	brokers[0].handler.Store(&stopping)
	for name, query := range map[string]string{"leased": waiting, "auto ack": waiting + "&autoAck=true"} {
		if r := w.ask(w.head("GET", query)); r.StatusCode != 200 || r.body != `{"messages":[1]}` {
			t.Errorf("%s: got %d %q", name, r.StatusCode, r.body)
		}
	}
}

// hang makes a broker one that has requests and answers none, until the test is over.
func (b *scripted) hang(t *testing.T) {
	release := make(chan struct{})
	hanging := fasthttp.RequestHandler(func(*fasthttp.RequestCtx) { <-release })
	b.handler.Store(&hanging)
	t.Cleanup(func() { close(release) }) // before that of the broker, which waits for its handlers
}

// TestRequestsAtAHungBrokerAreAborted has no other end in sight than the probes' verdict: fails when a request
// waits for its own.
func TestRequestsAtAHungBrokerAreAborted(t *testing.T) {
	t.Parallel()
	unknown, elsewhere, early := end{status: 504, outcome: "unknown"}, end{status: 200, offers: 1}, end{status: 204, degraded: true}
	const waits = "&wait=true&timeout=600000"
	ack := `{"transactionId":"a","partitionId":"` + uuid.NewString() + `"}`
	for name, c := range map[string]struct {
		method, target, body string
		want                 end
	}{
		"push":                       {"POST", "/api/v1/push", aPush, unknown},
		"transaction":                {"POST", "/api/v1/transaction", `{"operations":[{"type":"push","items":[{"queue":"q","payload":1}]}]}`, unknown},
		"ack":                        {"POST", "/api/v1/ack", ack, unknown},
		"batch ack":                  {"POST", "/api/v1/ack/batch", `{"acknowledgments":[` + ack + `]}`, unknown},
		"extension":                  {"POST", "/api/v1/lease/" + uuid.NewString() + "/extend", `{"seconds":30}`, unknown},
		"configure":                  {"POST", "/api/v1/configure", `{"queue":"q","options":{}}`, unknown},
		"read":                       {"GET", "/api/v1/resources/queues", "", elsewhere},
		"fetch":                      {"POST", "/api/v1/fetch", `{"entries":[{"queue":"q","partition":"p","offset":0}]}`, elsewhere},
		"waiting fetch":              {"POST", "/api/v1/fetch", `{"entries":[{"queue":"q","partition":"p","offset":0}],"minBytes":1,"maxWaitMs":30000}`, elsewhere},
		"pop that does not wait":     {"GET", "/api/v1/pop/queue/q?batch=1", "", early},
		"waiting pop under a lease":  {"GET", "/api/v1/pop/queue/q?batch=1" + waits, "", elsewhere},
		"waiting pop under auto ack": {"GET", "/api/v1/pop/queue/q?batch=1" + waits + "&autoAck=true", "", early},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, brokers := crew(t, 2, func(c *Config) { c.UpstreamTime, c.LongPollMax = 10*time.Minute, 10*time.Minute },
				func(ctx *fasthttp.RequestCtx) { ctx.SetBodyString(`{"messages":[1]}`) })
			brokers[0].hang(t)
			head := w.head(c.method, c.target)
			if c.body != "" {
				head = w.head(c.method, c.target, "Content-Length: "+strconv.Itoa(len(c.body)))
			}
			conn := w.dial()
			conn.send(head + c.body)
			await(t, brokers[0].seen)
			brokers[0].silent.Store(true)
			r := conn.read()
			if got := (end{r.StatusCode, r.outcome(), r.Header.Get("X-Queen-Degraded") == "upstream", len(brokers[1].seen)}); got != c.want {
				t.Errorf("got %+v %q, want %+v", got, r.body, c.want)
			}
			if n := len(brokers[0].seen); n != 0 {
				t.Errorf("the broker that hangs is asked %d times more", n)
			}
			if c.want.outcome != "" {
				if n := w.counted("queengate_proxy_upstream_errors_total", "kind", "dead"); n != 1 {
					t.Errorf("%v attempts were counted as cut off, want 1", n)
				}
			}
		})
	}
}

// TestStalledResponseIsAborted: its head has come.
func TestStalledResponseIsAborted(t *testing.T) {
	t.Parallel()
	w, brokers := crew(t, 1, func(c *Config) { c.UpstreamTime = 10 * time.Minute }, nil)
	release := make(chan struct{})
	defer close(release)
	half := fasthttp.RequestHandler(func(ctx *fasthttp.RequestCtx) {
		ctx.HijackSetNoResponse(true)
		ctx.Hijack(func(c net.Conn) {
			io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{")
			<-release
		})
	})
	brokers[0].handler.Store(&half)
	c := w.dial()
	c.send(w.head("GET", "/api/v1/resources/queues"))
	await(t, brokers[0].seen)
	brokers[0].silent.Store(true)
	if r := c.read(); r.StatusCode != 504 {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
}

// TestRequestsAtALiveBrokerAreNotAborted: it is slow, or its database is, and finishes what it has.
func TestRequestsAtALiveBrokerAreNotAborted(t *testing.T) {
	t.Parallel()
	for word, ail := range map[string]func(*scripted){
		"live": func(b *scripted) { b.unready.Store(true) }, "out": func(b *scripted) { b.dead.Store(true) },
	} {
		t.Run(word, func(t *testing.T) {
			t.Parallel()
			release := make(chan struct{})
			w, brokers := crew(t, 2, nil, func(ctx *fasthttp.RequestCtx) {
				<-release
				ctx.SetStatusCode(201)
				ctx.SetBodyString("[]")
			})
			c := w.dial()
			c.send(w.push(aPush))
			await(t, brokers[0].seen)
			ail(brokers[0])
			b := w.standingOf(brokers[0].address)
			testkit.Eventually(t, testkit.Patience, "the probes", func() bool { return b.State() == word })
			close(release)
			if r := c.read(); r.StatusCode != 201 {
				t.Errorf("got %d %q", r.StatusCode, r.body)
			}
		})
	}
}

// TestAbortedRequestIsNotRefunded: the broker may have stored it.
func TestAbortedRequestIsNotRefunded(t *testing.T) {
	t.Parallel()
	w, brokers := crew(t, 2, func(c *Config) { c.UpstreamTime = 10 * time.Minute }, nil)
	w.change(func(c *plans.Cluster, _ *plans.Key) {
		c.Limits.MessagesPerSecond, c.Limits.MessagesBurst = one(0.001), one(1.0)
	})
	brokers[0].hang(t)
	c := w.dial()
	c.send(w.push(aPush))
	await(t, brokers[0].seen)
	brokers[0].silent.Store(true)
	if r := c.read(); r.StatusCode != 504 {
		t.Fatalf("got %d %q", r.StatusCode, r.body)
	}
	if r := w.ask(w.push(aPush)); r.StatusCode != 429 {
		t.Errorf("the next push got %d %q, want 429", r.StatusCode, r.body)
	}
}

func TestAReadIsRepeatedOnceAndAWriteNever(t *testing.T) {
	t.Parallel()
	var asked atomic.Int64
	w, brokers := crew(t, 3, func(c *Config) { c.ProbeInterval = time.Hour }, nil)
	dying := fasthttp.RequestHandler(func(ctx *fasthttp.RequestCtx) {
		asked.Add(1)
		ctx.Conn().Close()
	})
	for _, b := range brokers {
		b.handler.Store(&dying)
	}
	if r := w.ask(w.head("GET", "/api/v1/resources/queues")); r.StatusCode != 502 || asked.Load() != 2 {
		t.Errorf("a read: got %d after %d offers, want 502 after 2", r.StatusCode, asked.Load())
	}
	asked.Store(0)
	if r := w.ask(w.push(aPush)); r.StatusCode != 502 || r.outcome() != "unknown" || asked.Load() != 1 {
		t.Errorf("a push: got %d %q after %d offers, want 502 after 1", r.StatusCode, r.body, asked.Load())
	}
	asked.Store(0)
	emptyAnswer(t, w.ask(w.head("GET", "/api/v1/pop/queue/q")))
	if asked.Load() != 1 {
		t.Errorf("a pop is offered %d times, want once", asked.Load())
	}
}

func TestHealthShowsThePool(t *testing.T) {
	t.Parallel()
	w, brokers := crew(t, 3, nil, nil)
	brokers[1].unready.Store(true)
	brokers[2].dead.Store(true)
	testkit.Eventually(t, testkit.Patience, "the probes", func() bool {
		return w.standingOf(brokers[1].address).State() == "live" && w.standingOf(brokers[2].address).State() == "out"
	})
	fact, err := w.gateway.Health()["brokers"](t.Context())
	if err != nil {
		t.Error(err)
	}
	for i, word := range []string{"ready", "live", "out"} {
		if want := fmt.Sprintf("%s %s", brokers[i].address, word); !strings.Contains(fact, want) {
			t.Errorf("%q has no %q", fact, want)
		}
	}
	families, err := w.metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	text := fmt.Sprint(families)
	for _, name := range []string{"queengate_proxy_broker_up", "queengate_proxy_broker_ejections_total", "queengate_proxy_broker_lost_answers_total", "queengate_proxy_repeats_total"} {
		if !strings.Contains(text, name) {
			t.Errorf("no series %s", name)
		}
	}
	brokers[0].dead.Store(true)
	brokers[1].dead.Store(true)
	testkit.Eventually(t, testkit.Patience, "the probes", func() bool { return !w.gateway.pools.All()[0].Available(upstream.NeedLive) })
	if _, err := w.gateway.Health()["brokers"](t.Context()); err == nil {
		t.Error("a pool without a live broker is well")
	}
}
