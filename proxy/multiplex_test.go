package proxy

import (
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/multiplex"
	"github.com/queengate/queengate/internal/testkit"
)

// multiplexingBroker answers like a broker that offers a multiplexed connection, and says which way each request came.
type multiplexingBroker struct {
	address string
	socket  atomic.Pointer[net.Conn] // of the latest session
	hung    atomic.Bool              // requests get no response and probes fail
	arrived chan struct{}            // of a request that hangs
}

func multiplexed(t *testing.T, on bool) (*world, *multiplexingBroker) {
	t.Helper()
	ln := listen(t)
	b, streams := &multiplexingBroker{address: ln.Addr().String(), arrived: make(chan struct{}, 1)}, multiplex.NewListener()
	s := &fasthttp.Server{Handler: func(ctx *fasthttp.RequestCtx) {
		ctx.Response.Header.Set("Upgrade", multiplex.Protocol)
		switch c := ctx.Conn(); {
		case strings.Contains(string(ctx.PostBody()), "hang"):
			b.arrived <- struct{}{}
			<-t.Context().Done()
		case b.hung.Load():
			c.Close()
		case len(ctx.Request.Header.Peek("Upgrade")) > 0:
			ctx.SetStatusCode(101)
			b.socket.Store(&c)
			ctx.Hijack(func(net.Conn) { streams.Serve(c) })
		case multiplex.IsStream(c):
			ctx.SetBodyString(`"stream"`)
		default:
			ctx.SetBodyString(`"socket"`)
		}
	}}
	go s.Serve(ln)
	go s.Serve(streams)
	t.Cleanup(func() { ln.Close(); streams.Close() })
	w := setup(t, options{address: b.address, config: func(c *Config) { c.Multiplex, c.UpstreamTime = on, time.Hour }})
	if on {
		w.awaitStream()
	}
	return w, b
}

func (w *world) awaitStream() {
	w.t.Helper()
	testkit.Eventually(w.t, testkit.Patience, "a push on a stream", func() bool { return w.ask(w.push(aPush)).body == `"stream"` })
}

const hangingPush = `{"items":[{"queue":"q","payload":"hang"}]}`

func TestOnlySmallPushesAndAcksAreMultiplexed(t *testing.T) {
	t.Parallel()
	w, _ := multiplexed(t, true)
	for name, request := range map[string]string{
		"large push": w.push(`{"items":[{"queue":"q","payload":"` + strings.Repeat("x", smallBody) + `"}]}`),
		"pop":        w.head("GET", "/api/v1/pop/queue/q"),
	} {
		if r := w.ask(request); r.body != `"socket"` {
			t.Errorf("%s: %d %s", name, r.StatusCode, r.body)
		}
	}
	ack := w.head("POST", "/api/v1/ack", "Content-Length: 39") + `{"transactionId":"t","partitionId":"p"}`
	testkit.Eventually(t, testkit.Patience, "an ack on a stream", func() bool { return w.ask(ack).body == `"stream"` })
}

func TestMultiplexingCanBeTurnedOff(t *testing.T) {
	t.Parallel()
	w, b := multiplexed(t, false)
	if r := w.ask(w.push(aPush)); r.body != `"socket"` {
		t.Errorf("got %d %s", r.StatusCode, r.body)
	}
	w.gateway.pools.Close() // waits for the probes
	if b.socket.Load() != nil {
		t.Error("the gateway upgraded a connection")
	}
}

func TestALostMultiplexedPushIsUnknownAndNotRepeated(t *testing.T) {
	t.Parallel()
	for status, fail := range map[int]func(*multiplexingBroker){
		502: func(b *multiplexingBroker) { (*b.socket.Load()).Close() },
		504: func(b *multiplexingBroker) { b.hung.Store(true) },
	} {
		w, b := multiplexed(t, true)
		c := w.dial()
		c.send(w.push(hangingPush))
		await(t, b.arrived)
		fail(b)
		if r := c.read(); r.StatusCode != status || r.outcome() != "unknown" || len(b.arrived) > 0 {
			t.Errorf("got %d %s after %d repeats, want %d", r.StatusCode, r.body, len(b.arrived), status)
		}
		b.hung.Store(false)
		w.awaitStream()
	}
}

func TestASilentMultiplexedConnectionIsReplaced(t *testing.T) {
	t.Parallel()
	w, b := multiplexed(t, true)
	first := b.socket.Load()
	c := w.dial()
	c.send(w.push(hangingPush))
	await(t, b.arrived)
	testkit.Eventually(t, testkit.Patience, "a new connection", func() bool { return b.socket.Load() != first })
	w.awaitStream()
}
