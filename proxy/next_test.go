package proxy

import (
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

const (
	ackResult  = `[{"success":true}]`
	aBatch     = `{"leaseId":"l","messages":[{"n":1}]}`
	bothEmpty  = `{"result":` + ackResult + `,"success":true,"messages":[]}`
	bothFilled = `{"result":` + ackResult + `,"leaseId":"l","messages":[{"n":1}]}`
	nextQuery  = "?next=true&queue=q&wait=true&timeout=60000"
)

func (w *world) ackWithNext() string {
	const body = `{"transactionId":"t","partitionId":"p"}`
	return w.head("POST", "/api/v1/ack"+nextQuery, "Content-Length: "+strconv.Itoa(len(body))) + body
}

// brokerWithNext responds to a request for the next batch with both, and leaves pops to poll.
func brokerWithNext(both string, poll fasthttp.RequestHandler) fasthttp.RequestHandler {
	return func(ctx *fasthttp.RequestCtx) {
		switch {
		case ctx.IsGet():
			poll(ctx)
		case !ctx.QueryArgs().Has("next") || both == ackResult:
			ctx.SetBodyString(ackResult)
		default:
			ctx.Response.Header.Set(wire.HeaderResultLength, strconv.Itoa(len(ackResult)))
			if ctx.SetBodyString(both); both != bothEmpty {
				ctx.Response.Header.Set(wire.HeaderDelivered, "1")
			}
		}
	}
}

func responding(status int, body string) fasthttp.RequestHandler {
	return func(ctx *fasthttp.RequestCtx) {
		ctx.SetStatusCode(status)
		ctx.SetBodyString(body)
	}
}

func TestAnAcksResultOutlivesItsPop(t *testing.T) {
	t.Parallel()
	padding := strings.Repeat(" ", 2*maxBufferedResponse)
	for name, tt := range map[string]struct {
		both string
		poll fasthttp.RequestHandler
		want string
		pops float64
	}{
		"ready":            {bothFilled, nil, bothFilled, 1},
		"without a pop":    {ackResult, nil, ackResult, 0},
		"after a wait":     {bothEmpty, responding(200, aBatch), bothFilled, 1},
		"streamed":         {bothEmpty, responding(200, aBatch+padding), bothFilled + padding, 1},
		"refused by it":    {bothEmpty, responding(403, `{"code":"quota_exceeded"}`), ackResult, 1},
		"the broker fails": {bothEmpty, responding(500, `{"code":"internal"}`), ackResult, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := setup(t, options{broker: brokerWithNext(tt.both, tt.poll)})
			c := w.dial()
			c.send(w.ackWithNext())
			if r := c.read(); r.StatusCode != 200 || r.body != tt.want || r.Header.Get(wire.HeaderDegraded) != "" {
				t.Errorf("got %d %v %.200s, want %.200s", r.StatusCode, r.Header, r.body, tt.want)
			}
			if got := await(t, w.broker.seen).target; got != "/api/v1/ack?next=true&queue=q&wait=true&timeout=0" {
				t.Errorf("the broker was asked %s", got)
			}
			c.send(w.push(aPush)) // the connection is still in step, and the request before has been counted
			c.read()
			acks, pops := w.counted("queengate_proxy_requests_total", "route", "/api/v1/ack"), w.counted("queengate_proxy_requests_total", "route", "/api/v1/pop/queue/:queue")
			if acks != 1 || pops != tt.pops || w.slots() != 0 {
				t.Errorf("%v acks, %v pops and %v slots, want 1, %v and 0", acks, pops, w.slots(), tt.pops)
			}
		})
	}
}

func TestAnAckAndItsPollWaitForAMove(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	serve := brokerWithNext(bothEmpty, responding(200, aBatch))
	w := setup(t, options{broker: func(ctx *fasthttp.RequestCtx) {
		if requests.Add(1)%2 == 1 {
			responding(503, `{"code":"cluster_moving","outcome":"none"}`)(ctx)
			return
		}
		serve(ctx)
	}})
	if r := w.ask(w.ackWithNext()); r.StatusCode != 200 || r.body != bothFilled || requests.Load() != 4 {
		t.Errorf("got %d %s after %d requests, want the batch after two acks and two polls", r.StatusCode, r.body, requests.Load())
	}
}

func TestALongResultIsNotKeptDuringAWait(t *testing.T) {
	t.Parallel()
	result := ackResult + strings.Repeat(" ", wire.MaxWaitingResult)
	both := string(wire.AppendNextResponse(nil, []byte(result), nil))
	w := setup(t, options{broker: func(ctx *fasthttp.RequestCtx) {
		if ctx.IsGet() {
			t.Error("the gateway polled")
		}
		ctx.Response.Header.Set(wire.HeaderResultLength, strconv.Itoa(len(result)))
		ctx.SetBodyString(both)
	}})
	if r := w.ask(w.ackWithNext()); r.StatusCode != 200 || r.body != both {
		t.Errorf("got %d with %d bytes, want %d", r.StatusCode, len(r.body), len(both))
	}
}

func TestARefusedPopDoesNotReachTheBroker(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*world){
		"request rate": func(w *world) {
			w.cluster.Limits.RequestsPerSecond, w.cluster.Limits.RequestsBurst = one(0.001), one(1.0)
		},
		"no slot":  func(w *world) { w.cluster.Limits.MaxParkedPops = one(int64(0)) },
		"producer": func(w *world) { w.contents.Keys[0].Scopes = plans.ScopeProduce },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := setup(t, options{contents: change, broker: brokerWithNext(bothFilled, nil)})
			body := transactionOf(1, 0)
			r := w.ask(w.head("POST", "/api/v1/transaction"+nextQuery, "Content-Length: "+strconv.Itoa(len(body))) + body)
			if r.StatusCode != 200 || r.body != ackResult {
				t.Errorf("got %d %s", r.StatusCode, r.body)
			}
		})
	}
}

func TestThePlanBoundsLeases(t *testing.T) {
	t.Parallel()
	rate := one(1000.0)
	for name, tt := range map[string]struct {
		limits plans.Limits
		want   string
	}{
		"no rate":        {plans.Limits{}, "leases=90&"},
		"message burst":  {plans.Limits{MessagesPerSecond: rate, MessagesBurst: one(20.5)}, "leases=20&"},
		"delivery burst": {plans.Limits{MessagesPerSecond: rate, MessagesBurst: one(20.0), DeliveryPerSecond: rate, DeliveryBurst: one(30.0)}, "leases=30&"},
		"pushes blocked": {plans.Limits{MessagesPerSecond: one(0.0), MessagesBurst: one(0.0)}, "leases=1&"},
		"shadow mode":    {plans.Limits{DeliveryPerSecond: rate, DeliveryBurst: one(30.0), Modes: map[string]plans.Mode{plans.LimitDelivery: plans.Shadow}}, "leases=90&"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := setup(t, options{contents: func(w *world) {
				w.cluster.Limits = tt.limits
			}, broker: brokerWithNext(bothEmpty, responding(200, aBatch))})
			w.ask(w.head("GET", waiting+"&leases=90"))
			w.ask(strings.Replace(w.ackWithNext(), nextQuery, nextQuery+"&leases=90", 1))
			for _, request := range []string{"the pop", "the ack", "the poll after the ack"} {
				if got := await(t, w.broker.seen).target; !strings.Contains(got, tt.want) {
					t.Errorf("%s is forwarded as %s, want %s", request, got, tt.want)
				}
			}
		})
	}
}

func TestPrefetchingNeedsRoomInThePlan(t *testing.T) {
	t.Parallel()
	w := setup(t, options{contents: func(w *world) {
		w.cluster.Limits = plans.Limits{
			RequestsPerSecond: one(0.001), RequestsBurst: one(7.0), MessagesPerSecond: one(1000.0), MessagesBurst: one(30.0),
		}
	}, broker: brokerWithNext(bothEmpty, responding(200, aBatch))})
	for _, tt := range []struct{ query, forwarded, allowed string }{
		{"batch=1", "batch=1", ""},
		{"leases=10&prefetch=90", "leases=10&prefetch=20", "true"},
		{"prefetch=90", "?prefetch=30", "true"},
		{"leases=90&prefetch=5", "?leases=30", ""}, // less than half of the request burst is left
	} {
		w.ask(w.head("GET", "/api/v1/pop/queue/q?"+tt.query))
		got := await(t, w.broker.seen)
		if allowed := got.header(wire.HeaderPrefetch); !strings.HasSuffix(got.target, tt.forwarded) || allowed != tt.allowed {
			t.Errorf("%s is forwarded as %s with the header %q, want %s and %q", tt.query, got.target, allowed, tt.forwarded, tt.allowed)
		}
	}
}

func TestAnAckWaitsAsAPoll(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		end  func(*world)
		want string
	}{
		"the gateway drains": {func(w *world) { w.stop() }, bothEmpty},
		"the key is revoked": {func(w *world) { w.contents.Keys = nil; w.publish() }, ackResult},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := setup(t, options{broker: brokerWithNext(bothEmpty, func(ctx *fasthttp.RequestCtx) {
				_, _ = ctx.Conn().Read(make([]byte, 1)) // until the gateway gives the poll up
				responding(204, "")(ctx)
			})})
			c := w.dialTLS()
			c.send(w.ackWithNext())
			if w.awaitDetached(1); w.slots() != 1 {
				t.Errorf("%v slots are taken", w.slots())
			}
			tt.end(w)
			if r := c.read(); r.StatusCode != 200 || r.body != tt.want || w.slots() != 0 {
				t.Errorf("got %d %s with %v slots, want %s", r.StatusCode, r.body, w.slots(), tt.want)
			}
		})
	}
}

func TestThePollThatABrokerStartsIsAPollLikeAnyOther(t *testing.T) {
	t.Parallel()
	batch := fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(aBatch), aBatch)
	for name, tt := range map[string]struct {
		end   func(w *world, atBroker net.Conn)
		want  string
		polls int32 // that the gateway sends
	}{
		"messages arrive":    {func(_ *world, c net.Conn) { _, _ = io.WriteString(c, batch) }, bothFilled, 0},
		"the broker is lost": {func(_ *world, c net.Conn) { c.Close() }, bothFilled, 1},
		"the gateway drains": {func(w *world, _ net.Conn) { w.stop() }, bothEmpty, 0},
		"the key is revoked": {func(w *world, _ net.Conn) { w.contents.Keys = nil; w.publish() }, ackResult, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var polls atomic.Int32
			waiting := make(chan net.Conn, 1)
			broker := brokerWithNext(bothEmpty, func(ctx *fasthttp.RequestCtx) {
				polls.Add(1)
				responding(200, aBatch)(ctx)
			})
			w := setup(t, options{broker: func(ctx *fasthttp.RequestCtx) {
				broker(ctx)
				if ms, err := fasthttp.ParseUint(ctx.Request.Header.Peek(wire.HeaderNextWait)); err == nil && ms <= 60000 {
					ctx.Response.Header.Set(wire.HeaderNextWait, "true")
					conn := ctx.Conn()
					ctx.Hijack(func(net.Conn) {
						waiting <- conn
						_, _ = conn.Read(make([]byte, 1)) // until the gateway gives the poll up
					})
				}
			}})
			c := w.dialTLS()
			c.send(w.ackWithNext())
			if w.awaitDetached(1); w.slots() != 1 {
				t.Errorf("%v slots are taken", w.slots())
			}
			tt.end(w, <-waiting)
			if r := c.read(); r.StatusCode != 200 || r.body != tt.want || w.slots() != 0 || polls.Load() != tt.polls {
				t.Errorf("got %d %s with %v slots after %d polls, want %s", r.StatusCode, r.body, w.slots(), polls.Load(), tt.want)
			}
		})
	}
}

func TestRedisChargesAnAckAndItsPopAsTwoRequests(t *testing.T) {
	t.Parallel()
	w := setup(t, options{
		broker: brokerWithNext(bothFilled, nil),
		fleet:  &quota.FleetOptions{Redis: redistest.New(t).Options(), Prefix: "next", Budget: testkit.Patience},
		contents: func(w *world) {
			w.cluster.Limits.RequestsPerSecond, w.cluster.Limits.RequestsBurst = one(0.001), one(3.0)
		},
	})
	w.runLimiter()
	for _, want := range []string{bothFilled, ackResult} { // the second pop would be the fourth request
		if r := w.ask(w.ackWithNext()); r.StatusCode != 200 || r.body != want {
			t.Errorf("got %d %s, want %s", r.StatusCode, r.body, want)
		}
	}
}
