package proxy

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/hangups"
	"github.com/queengate/queengate/wire"
)

// closeWrite closes the sending side of the socket. On TLS it sends the close alert first.
func (c *wireConn) closeWrite() {
	c.t.Helper()
	conn := c.Conn
	if secure, ok := conn.(*tls.Conn); ok {
		if err := secure.CloseWrite(); err != nil {
			c.t.Fatal(err)
		}
		conn = secure.NetConn()
	}
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		c.t.Fatal(err)
	}
}

// giveUp hangs up after a wait, in the way that lets a test still read the response.
func (c *wireConn) giveUp() {
	c.t.Helper()
	hangups.AwaitWatch()
	c.closeWrite()
}

func (w *world) wantWithdrawn(r reply) {
	w.t.Helper()
	if r.StatusCode != 503 || r.outcome() != "none" || !r.Close {
		w.t.Errorf("got %d %q, close %t; want 503 without an effect, and the connection closed", r.StatusCode, r.body, r.Close)
	}
}

// withTwoRequests gives the plan two requests in all.
func withTwoRequests(w *world) {
	w.cluster.Limits.RequestsPerSecond, w.cluster.Limits.RequestsBurst = one(0.001), one(2.0)
}

// withFourRequests gives the plan four requests and two messages in all.
func withFourRequests(w *world) {
	w.cluster.Limits.RequestsPerSecond, w.cluster.Limits.RequestsBurst = one(0.001), one(4.0)
	w.cluster.Limits.MessagesPerSecond, w.cluster.Limits.MessagesBurst = one(0.001), one(2.0)
}

const anAck = `{"transactionId":"t","partitionId":"p"}`

func TestAHangUpWithdrawsARequestThatWaitsForASlot(t *testing.T) {
	t.Parallel()
	w := setupOne(t, options{contents: withFourRequests})
	first := w.dial()
	first.send(w.push(aPush))
	await(t, w.asked)
	for i, dial := range []func() *wireConn{w.dial, w.dialTLS, w.dial} {
		c := dial()
		c.send(w.push(aPush) + w.push(aPush)) // the second must not overtake a retry of the first
		w.waiting(i + 1)
		c.giveUp()
		w.wantWithdrawn(c.read())
		if _, err := c.br.ReadByte(); err == nil {
			t.Error("the pipelined request got a response")
		}
	}
	w.release <- struct{}{}
	w.wantStatus(first.read(), 200)
	if n := w.counted("queengate_proxy_requests_total", "status", "499"); n != 3 || len(w.asked) > 0 {
		t.Errorf("%v requests were logged as withdrawn, and %d reached the broker", n, len(w.asked))
	}
	w.wantStatus(w.ask(w.head("GET", "/api/v1/resources/queues")), 429)
}

func TestAHangUpDoesNotWithdrawAnAck(t *testing.T) {
	t.Parallel()
	w := setupOne(t, options{})
	w.dial().send(w.push(aPush))
	await(t, w.asked)
	c := w.begin(w.post("/api/v1/ack", anAck))[0]
	c.giveUp()
	hangups.AwaitWatch()
	if asked := w.order(1); !strings.HasSuffix(asked[0], "/ack") {
		t.Errorf("the broker got %v", asked)
	}
	w.release <- struct{}{}
	w.wantStatus(c.read(), 200)
}

// respondingToHangUps is a broker that responds once the gateway has closed its sending side. It reports each request's body.
func respondingToHangUps(t *testing.T, status, response string) (address string, bodies chan string) {
	bodies = make(chan string, 16)
	return rawBroker(t, func(c net.Conn, r *http.Request, body string) bool {
		bodies <- body
		if strings.HasPrefix(r.URL.Path, "/api/v1/ack") {
			answerJSON(c, "200 OK", "[]")
			return true
		}
		_, _ = io.Copy(io.Discard, c)
		if status != "" {
			answerJSON(c, status, response)
		}
		return false
	}), bodies
}

func TestAWithdrawalByTheBrokerCostsOnlyARequestAndIsNoFailure(t *testing.T) {
	t.Parallel()
	address, bodies := respondingToHangUps(t, "503 Service Unavailable", string(netconn.ErrWithdrawn.AppendJSON(nil, "r")))
	w := setup(t, options{address: address, contents: withFourRequests})
	requests := []string{w.push(aPush), w.head("GET", "/api/v1/resources/queues"), w.push(aPush), w.push(aPush)}
	for _, request := range requests {
		c := w.dial()
		c.send(request)
		await(t, bodies)
		c.giveUp()
		w.wantWithdrawn(c.read())
	}
	withdrawn := w.counted("queengate_proxy_requests_total", "status", "499")
	failures := w.counted("queengate_proxy_requests_total", "status", "503")
	if int(withdrawn) != len(requests) || failures > 0 || len(bodies) > 0 {
		t.Errorf("%v withdrawn, %v failures, %d repeats", withdrawn, failures, len(bodies))
	}
	w.wantStatus(w.ask(w.head("GET", "/api/v1/resources/queues")), 429)
}

func TestRefusalsOfAnOutageAreFree(t *testing.T) {
	t.Parallel()
	outage := &wire.Error{Code: wire.DatabaseUnavailable, Outcome: wire.OutcomeNone}
	address := rawBroker(t, func(c net.Conn, _ *http.Request, _ string) bool {
		answerJSON(c, "503 Service Unavailable", string(outage.AppendJSON(nil, "r")))
		return true
	})
	w := setup(t, options{address: address, contents: withFourRequests})
	for range 6 {
		w.wantStatus(w.ask(w.push(aPush)), 503)
	}
}

func TestAPushThatTheBrokerStoresAfterAHangUpIsConfirmedAndCharged(t *testing.T) {
	t.Parallel()
	address, bodies := respondingToHangUps(t, "201 Created", "[]")
	w := setup(t, options{address: address, contents: withTwoRequests})
	for range 2 { // the half-closed connection to the broker is not used again
		c := w.dial()
		c.send(w.push(aPush))
		await(t, bodies)
		c.giveUp()
		w.wantStatus(c.read(), 201)
	}
	w.wantStatus(w.ask(w.push(aPush)), 429)
}

func TestALostReadIsNotRepeatedAfterAHangUp(t *testing.T) {
	t.Parallel()
	address, bodies := respondingToHangUps(t, "", "")
	w := setup(t, options{address: address})
	c := w.dial()
	c.send(w.head("GET", "/api/v1/resources/queues"))
	await(t, bodies)
	c.giveUp()
	if w.wantWithdrawn(c.read()); len(bodies) > 0 {
		t.Error("the read was repeated")
	}
}

func TestTheMessagesOfAnAbandonedPopAreReleasedOrDelivered(t *testing.T) {
	t.Parallel()
	for query, delivered := range map[string]bool{"": false, "wait=true": false, "autoAck=true": true, "autoAck=true&wait=true": true} {
		t.Run(query, func(t *testing.T) {
			t.Parallel()
			address, bodies := respondingToHangUps(t, "200 OK", lateLease)
			w := setup(t, options{address: address, config: func(c *Config) { c.abandonGrace = testkit.Patience }})
			c := w.dial()
			c.send(w.head("GET", "/api/v1/pop/queue/q?"+query))
			await(t, bodies)
			c.giveUp()
			switch r := c.read(); {
			case delivered && r.body != lateLease:
				t.Errorf("got %d %q, want the messages", r.StatusCode, r.body)
			case !delivered && (r.StatusCode != 204 || !strings.Contains(await(t, bodies), `"status":"retry"`)):
				t.Errorf("got %d %q, want 204 and the lease released", r.StatusCode, r.body)
			}
		})
	}
}

// The response comes before the poll is detached, and so before anything watches its client.
func TestAQuickResponseToAnAbandonedPollIsReleased(t *testing.T) {
	t.Parallel()
	hungUp, acks := make(chan struct{}, 1), make(chan string, 1)
	w := setup(t, options{
		config: func(c *Config) { c.abandonGrace = testkit.Patience },
		address: rawBroker(t, func(c net.Conn, r *http.Request, body string) bool {
			if strings.HasPrefix(r.URL.Path, "/api/v1/ack") {
				acks <- body
				answerJSON(c, "200 OK", "[]")
				return true
			}
			acks <- "" // the poll has arrived
			<-hungUp
			answerJSON(c, "200 OK", lateLease)
			return false
		}),
	})
	for _, c := range []*wireConn{w.dial(), w.dialTLS()} {
		c.send(w.head("GET", waiting))
		await(t, acks)
		c.closeWrite()
		hungUp <- struct{}{}
		if r := c.read(); r.StatusCode != 204 || !strings.Contains(await(t, acks), `"status":"retry"`) {
			t.Errorf("got %d %q, want 204 and the lease released", r.StatusCode, r.body)
		}
	}
}

func TestOrdinaryClientsAreNotTakenForGone(t *testing.T) {
	t.Parallel()
	read := func(w *world) string { return w.head("GET", "/api/v1/resources/queues") }
	// Each client returns how many responses it awaits. Its requests wait for the only slot.
	for name, client := range map[string]func(w *oneAtATime) (*wireConn, int){
		"a half-close after a push": func(w *oneAtATime) (*wireConn, int) { return w.sendAndClose(w.dial(), w.push(aPush)), 1 },
		"a half-close after a read": func(w *oneAtATime) (*wireConn, int) { return w.sendAndClose(w.dial(), read(w.world)), 1 },
		"a half-close after a pop": func(w *oneAtATime) (*wireConn, int) {
			return w.sendAndClose(w.dial(), w.head("GET", "/api/v1/pop/queue/q")), 1
		},
		"a half-close on TLS": func(w *oneAtATime) (*wireConn, int) { return w.sendAndClose(w.dialTLS(), w.push(aPush)), 1 },
		"a half-close in HTTP/1.0": func(w *oneAtATime) (*wireConn, int) {
			return w.sendAndClose(w.dial(), strings.Replace(w.push(aPush), "HTTP/1.1", "HTTP/1.0", 1)), 1
		},
		"a half-close after pipelined requests": func(w *oneAtATime) (*wireConn, int) {
			return w.sendAndClose(w.dial(), w.push(aPush)+read(w.world)+w.push(aPush)), 3
		},
		"a request pipelined during the wait": func(w *oneAtATime) (*wireConn, int) {
			c := w.begin(w.push(aPush))[0]
			hangups.AwaitWatch()
			c.send(w.push(aPush))
			return c, 2
		},
		"a TLS close alert during the wait": func(w *oneAtATime) (*wireConn, int) {
			c := w.dialTLS()
			c.send(w.push(aPush))
			w.waiting(1)
			hangups.AwaitWatch()
			if err := c.Conn.(*tls.Conn).CloseWrite(); err != nil {
				w.t.Fatal(err)
			}
			return c, 1
		},
		"a drain during the wait": func(w *oneAtATime) (*wireConn, int) {
			c := w.begin(w.push(aPush))[0]
			hangups.AwaitWatch()
			w.stop()
			await(w.t, w.gateway.parked.Draining())
			return c, 1
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := setupOne(t, options{})
			w.dial().send(w.push(aPush))
			await(t, w.asked)
			c, responses := client(w)
			for range responses {
				hangups.AwaitWatch()
				w.order(1)
			}
			w.release <- struct{}{}
			for i := range responses {
				if r := c.read(); r.StatusCode != 200 {
					t.Errorf("response %d: %d %q", i, r.StatusCode, r.body)
				}
			}
		})
	}
}

// sendAndClose sends requests, closes the sending side, and waits until the first request waits for the slot.
func (w *oneAtATime) sendAndClose(c *wireConn, requests string) *wireConn {
	w.t.Helper()
	c.send(requests)
	c.closeWrite()
	w.waiting(1)
	return c
}
