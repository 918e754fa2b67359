package proxy

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/testkit"
)

// releasing is a raw broker that parks every pop until it is released, and then answers it.
func releasing(t *testing.T) (address string, parked, release chan struct{}) {
	parked, release = make(chan struct{}, 64), make(chan struct{}, 64)
	address = rawBroker(t, func(c net.Conn, _ *http.Request, _ string) bool {
		parked <- struct{}{}
		select {
		case <-release:
		case <-t.Context().Done():
			return false
		}
		answerJSON(c, "200 OK", `{"messages":[]}`)
		return true
	})
	return address, parked, release
}

// awaitDetached waits until n polls are without a handler.
func (w *world) awaitDetached(n int64) {
	w.t.Helper()
	testkit.Eventually(w.t, testkit.Patience, "detached polls", func() bool { return w.gateway.parked.Detached() == n })
}

// TestAPollThatWaitsHasNoGoroutine parks many polls: the server serves none of their connections meanwhile, and they are
// answered and go on being served all the same.
func TestAPollThatWaitsHasNoGoroutine(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"plain", "tls"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			address, parked, release := releasing(t)
			w := setup(t, options{address: address})
			dial := w.dial
			if name == "tls" {
				dial = w.dialTLS
			}
			const polls = 20
			var conns []*wireConn
			for range polls {
				c := dial()
				c.send(w.head("GET", waiting))
				await(t, parked)
				conns = append(conns, c)
			}
			w.awaitDetached(polls)
			testkit.Eventually(t, testkit.Patience, "the server to let go", func() bool { return w.gateway.server.GetCurrentConcurrency() == 0 })
			if n := w.slots(); n != polls {
				t.Errorf("%v slots are taken, want %d", n, polls)
			}
			for range 3 {
				for range polls {
					release <- struct{}{}
				}
				for _, c := range conns {
					if r := c.read(); r.StatusCode != 200 || r.Close {
						t.Fatalf("got %d %q, close %v", r.StatusCode, r.body, r.Close)
					}
				}
				testkit.Eventually(t, testkit.Patience, "the slots", func() bool { return w.slots() == 0 })
				for _, c := range conns {
					c.send(w.head("GET", waiting))
					await(t, parked)
				}
				w.awaitDetached(polls)
			}
			for range polls {
				release <- struct{}{}
			}
			for _, c := range conns {
				c.read()
			}
		})
	}
}

// TestAPollThatCannotDetachWaitsInItsHandler: a client that closes after the answer, and one of old HTTP.
func TestAPollThatCannotDetachWaitsInItsHandler(t *testing.T) {
	t.Parallel()
	address, parked, release := releasing(t)
	w := setup(t, options{address: address})
	for name, request := range map[string]string{
		"a connection that ends": w.head("GET", waiting, "Connection: close"),
		"HTTP/1.0":               strings.Replace(w.head("GET", waiting), "HTTP/1.1", "HTTP/1.0", 1),
	} {
		c := w.dial()
		c.send(request)
		await(t, parked)
		// TryDetach counts a poll for a moment before it gives up. A detached one would stay counted until the release.
		testkit.Eventually(t, testkit.Patience, name+" to stay attached", func() bool { return w.gateway.parked.Detached() == 0 })
		release <- struct{}{}
		if r := c.read(); r.StatusCode != 200 || !c.ended() {
			t.Errorf("%s: got %d %q", name, r.StatusCode, r.body)
		}
	}
}

// TestATLSClientThatSaysItClosesGivesItsPollUp: it has not closed its side of the TCP connection.
func TestATLSClientThatSaysItClosesGivesItsPollUp(t *testing.T) {
	t.Parallel()
	address, parked, ended := parking(t)
	w := setup(t, options{address: address})
	c := w.dialTLS()
	c.send(w.head("GET", waiting))
	await(t, parked)
	w.awaitDetached(1)
	if err := c.Conn.(*tls.Conn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	await(t, ended)
	testkit.Eventually(t, testkit.Patience, "the slot", func() bool { return w.slots() == 0 })
}

// TestATLSClientThatSendsMoreWakesItsPollOnly: half a request is no reason to end the poll before it.
func TestATLSClientThatSendsMoreWakesItsPollOnly(t *testing.T) {
	t.Parallel()
	address, parked, release := releasing(t)
	w := setup(t, options{address: address})
	c := w.dialTLS()
	c.send(w.head("GET", waiting))
	await(t, parked)
	w.awaitDetached(1)
	// The count rises just before the handler stops reading, and input that it has read wakes nothing.
	testkit.Eventually(t, testkit.Patience, "the server to let go", func() bool { return w.gateway.server.GetCurrentConcurrency() == 0 })
	next := w.head("GET", waiting)
	c.send(next[:20])
	w.awaitDetached(0)
	if n := w.slots(); n != 1 {
		t.Errorf("%v slots are taken, want 1", n)
	}
	release <- struct{}{}
	if r := c.read(); r.StatusCode != 200 {
		t.Fatalf("got %d %q", r.StatusCode, r.body)
	}
	c.send(next[20:])
	await(t, parked)
	release <- struct{}{}
	if r := c.read(); r.StatusCode != 200 {
		t.Errorf("the next request: got %d %q", r.StatusCode, r.body)
	}
}

// TestADetachedPollGoesToAnotherBroker: it wakes when its broker goes away, and sleeps again at the next.
func TestADetachedPollGoesToAnotherBroker(t *testing.T) {
	t.Parallel()
	asked := make(chan net.Conn, 8)
	release := make(chan struct{})
	w := setup(t, options{address: rawBroker(t, func(c net.Conn, _ *http.Request, _ string) bool {
		asked <- c
		select {
		case <-release:
		case <-t.Context().Done():
			return false
		}
		answerJSON(c, "200 OK", `{"messages":[]}`)
		return true
	})})
	c := w.dial()
	c.send(w.head("GET", waiting))
	first := await(t, asked)
	w.awaitDetached(1)
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	await(t, asked)
	w.awaitDetached(1)
	close(release)
	if r := c.read(); r.StatusCode != 200 {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
}

// BenchmarkPoll is a waiting poll that finds its message only after it has gone to sleep.
func BenchmarkPoll(b *testing.B) {
	release := make(chan struct{}, 1)
	w := setup(b, options{broker: func(ctx *fasthttp.RequestCtx) {
		<-release
		ctx.SetContentType("application/json")
		ctx.SetBodyString(`{"messages":[]}`)
	}})
	c := w.dial()
	request := w.head("GET", waiting)
	b.ReportAllocs()
	for b.Loop() {
		c.send(request)
		for w.gateway.parked.Detached() == 0 {
			runtime.Gosched()
		}
		release <- struct{}{}
		c.read()
	}
}

// TestPollWithImmediateResponseIsNotDetached reads the stack that responds: a resumed poll runs under reattach. On a busy
// machine a poll may detach anyway, so one of many is enough.
func TestPollWithImmediateResponseIsNotDetached(t *testing.T) {
	t.Parallel()
	w := setup(t, options{broker: func(ctx *fasthttp.RequestCtx) { ctx.SetBodyString(`{"messages":[]}`) }})
	served := make(chan string, 1)
	w.gateway.log = slog.New(witness{slog.DiscardHandler, func() {
		stack := make([]byte, 64<<10)
		served <- string(stack[:runtime.Stack(stack, false)])
	}})
	var by string
	for range 50 {
		if r := w.ask(w.head("GET", waiting)); r.StatusCode != 200 {
			t.Fatalf("got %d %q", r.StatusCode, r.body)
		}
		if by = await(t, served); strings.Contains(by, "(*poll).serve") && !strings.Contains(by, "(*wakeUp).reattach") {
			return
		}
	}
	t.Errorf("served by\n%s", by)
}

// witness is told of every line of a request, by whoever writes it.
type witness struct {
	slog.Handler
	see func()
}

func (w witness) Enabled(context.Context, slog.Level) bool { return true }

func (w witness) Handle(_ context.Context, r slog.Record) error {
	if r.Message == httpkit.RequestLine {
		w.see()
	}
	return nil
}

func TestADetachedPollEndsWhenItsClientDisconnects(t *testing.T) {
	t.Parallel()
	address, parked, ended := parking(t)
	w := setup(t, options{address: address})
	c := w.dial()
	c.send(w.head("GET", waiting))
	await(t, parked)
	w.awaitDetached(1)
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	await(t, ended)
	testkit.Eventually(t, testkit.Patience, "the slot", func() bool { return w.slots() == 0 })
}

func TestAPollAfterAnEmptyOneIsDetachedAtOnce(t *testing.T) {
	t.Parallel()
	w := setup(t, options{broker: func(ctx *fasthttp.RequestCtx) {
		if strings.HasSuffix(string(ctx.Path()), "/empty") {
			ctx.SetStatusCode(fasthttp.StatusNoContent)
			return
		}
		ctx.SetBodyString(`{"messages":[]}`)
	}})
	resumed := make(chan bool, 1)
	w.gateway.log = slog.New(witness{slog.DiscardHandler, func() { resumed <- strings.Contains(string(debug.Stack()), "(*wakeUp).reattach") }})
	for _, c := range []*wireConn{w.dial(), w.dialTLS()} {
		c.send(w.head("GET", "/api/v1/pop/queue/empty?wait=true&timeout=50"))
		c.read()
		await(t, resumed)
		c.send(w.head("GET", waiting))
		if r, detached := c.read(), await(t, resumed); r.StatusCode != 200 || !detached {
			t.Errorf("got %d %q, detached: %v", r.StatusCode, r.body, detached)
		}
	}
}

func TestAPollAfterALongWaitIsDetachedAtOnce(t *testing.T) {
	t.Parallel()
	w := setup(t, options{broker: func(ctx *fasthttp.RequestCtx) {
		if strings.HasSuffix(string(ctx.Path()), "/slow") {
			time.Sleep(longWait)
		}
		ctx.SetBodyString(`{"messages":[]}`)
	}})
	// Each detached period starts a goroutine, and the first line of a stack names it.
	servers := make(chan string, 1)
	w.gateway.log = slog.New(witness{slog.DiscardHandler, func() { servers <- strings.Fields(string(debug.Stack()))[1] }})
	c := w.dial()
	c.send(w.head("GET", "/api/v1/pop/queue/slow?wait=true"))
	c.read()
	first := await(t, servers)
	c.send(w.head("GET", waiting))
	if r, second := c.read(), await(t, servers); r.StatusCode != 200 || second == first {
		t.Errorf("got %d %q, from goroutine %s again", r.StatusCode, r.body, first)
	}
}

func TestAPollAfterAnEmptyOneEndsWhenItsClientDisconnects(t *testing.T) {
	t.Parallel()
	ended, parked := make(chan error, 1), make(chan struct{}, 1)
	w := setup(t, options{address: rawBroker(t, func(c net.Conn, r *http.Request, _ string) bool {
		if strings.HasSuffix(r.URL.Path, "/empty") {
			_, err := c.Write([]byte("HTTP/1.1 204 No Content\r\n\r\n"))
			return err == nil
		}
		parked <- struct{}{}
		_, err := c.Read(make([]byte, 1))
		ended <- err
		return false
	})})
	for _, header := range []string{"Connection: keep-alive", "Connection: close"} { // the second cannot be detached
		c := w.dialTLS()
		c.send(w.head("GET", "/api/v1/pop/queue/empty?wait=true&timeout=50"))
		c.read()
		c.send(w.head("GET", waiting, header))
		await(t, parked)
		c.Close()
		if await(t, ended) == nil {
			t.Error("the connection to the broker is still open")
		}
	}
}
