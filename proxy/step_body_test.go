package proxy

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/steady"
	"github.com/queengate/queengate/plans"
)

func TestALargeBodyIsRefusedInTheMiddleOfItsArrival(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: func(c *Config) { c.MaxBodyBytes = 64 << 10 }})
	payload := bytes.Repeat([]byte("x"), 8<<20)
	for name, dial := range map[string]func() *wireConn{"plain": w.dial, "tls": w.dialTLS} {
		t.Run(name+" declared", func(t *testing.T) {
			c := dial()
			c.send(w.head("POST", "/api/v1/push", "Content-Length: "+strconv.Itoa(len(payload))))
			// A client that sends everything before it reads must not lose the answer to a reset.
			if _, err := c.Write(payload); err != nil {
				t.Fatalf("the body was cut off: %v", err)
			}
			if r := c.read(); r.StatusCode != 413 || r.code() != "payload_too_large" || !r.Close {
				t.Errorf("got %d %q", r.StatusCode, r.body)
			}
		})
		t.Run(name+" chunked", func(t *testing.T) {
			c := dial()
			c.send(w.head("POST", "/api/v1/push", "Transfer-Encoding: chunked") + fmt.Sprintf("%x\r\n", len(payload)))
			if _, err := c.Write(payload); err != nil {
				t.Fatalf("the body was cut off: %v", err)
			}
			if r := c.read(); r.StatusCode != 413 || r.code() != "payload_too_large" {
				t.Errorf("got %d %q", r.StatusCode, r.body)
			}
		})
	}
}

func TestThePlansBodyCapNamesItsLimit(t *testing.T) {
	t.Parallel()
	w := setup(t, options{contents: func(w *world) { w.cluster.Limits.MaxBodyBytes = one(int64(100)) }})
	big := `{"items":[{"queue":"q","payload":"` + strings.Repeat("x", 200) + `"}]}`
	if r := w.ask(w.push(big)); r.StatusCode != 413 || !strings.Contains(r.body, `"limit":{"name":"body","limit":100`) {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
	chunks := fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n", len(big), big)
	for name, request := range map[string]string{
		"declared": w.push(big), "chunked": w.head("POST", "/api/v1/push", "Transfer-Encoding: chunked") + chunks,
	} {
		r := w.ask(request)
		for header, want := range map[string]string{
			"X-Queen-Limit-Name": "body", "X-Queen-Limit-Limit": "100", "X-Queen-Limit-Remaining": "0", "X-Queen-Limit-Reset": "0",
			"X-Queen-Limit-Mode": "enforce", "RateLimit-Policy": "", "RateLimit": "",
		} {
			if got := r.Header.Get(header); got != want {
				t.Errorf("%s: %s is %q, want %q", name, header, got, want)
			}
		}
	}
	if r := w.ask(w.push(aPush)); r.StatusCode != 201 {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
	shadowed := *w.cluster
	shadowed.Limits.Modes = map[string]plans.Mode{plans.LimitBody: plans.Shadow}
	key := *w.contents.Keys[0]
	key.Cluster = &shadowed
	w.contents.Clusters[0], w.contents.Keys[0] = &shadowed, &key
	w.publish()
	if r := w.ask(w.push(big)); r.StatusCode != 201 {
		t.Errorf("in shadow: got %d %q", r.StatusCode, r.body)
	}
}

func TestABodyCapOfZeroIsABlock(t *testing.T) {
	t.Parallel()
	w := setup(t, options{contents: func(w *world) { w.cluster.Limits.MaxBodyBytes = one(int64(0)) }})
	for name, request := range map[string]string{
		"declared": w.push(aPush),
		"chunked":  w.head("POST", "/api/v1/push", "Transfer-Encoding: chunked") + "1\r\n{\r\n0\r\n\r\n",
	} {
		r := w.ask(request)
		if r.StatusCode != 403 || r.code() != "quota_exceeded" || r.Header.Get("X-Queen-Limit-Name") != "body" {
			t.Errorf("%s: got %d %q %v", name, r.StatusCode, r.body, r.Header)
		}
	}
	if r := w.ask(w.head("GET", "/api/v1/pop/queue/q")); r.StatusCode != 201 {
		t.Errorf("a request without a body: got %d %q", r.StatusCode, r.body)
	}
}

func TestSlowBodyTimesOut(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: func(c *Config) {
		c.BodyGrace, c.BodyTime, c.BodyPace = 100*time.Millisecond, 400*time.Millisecond, 1<<20
	}})
	for name, request := range map[string]string{
		"before its first byte": w.head("POST", "/api/v1/push", "Content-Length: 43"),
		"in its first bytes":    w.head("POST", "/api/v1/push", "Content-Length: 43") + aPush[:10],
		"when it is long":       w.head("POST", "/api/v1/push", "Content-Length: 100000") + strings.Repeat(" ", 20_000),
		"in a chunk":            w.head("POST", "/api/v1/push", "Transfer-Encoding: chunked") + "100\r\n" + aPush,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := w.dial()
			c.send(request)
			if r := c.read(); r.StatusCode != 408 || r.code() != "slow_body" || !c.ended() {
				t.Errorf("got %d %q", r.StatusCode, r.body)
			}
		})
	}
	t.Run("a drip is no pace", func(t *testing.T) {
		t.Parallel()
		c := w.dial()
		c.send(w.head("POST", "/api/v1/push", "Content-Length: 100000"))
		answered := make(chan reply, 1)
		go func() { answered <- c.read() }()
		for {
			select {
			case r := <-answered:
				if r.StatusCode != 408 {
					t.Errorf("got %d %q", r.StatusCode, r.body)
				}
				return
			case <-time.After(5 * time.Millisecond):
				// The server stops reading at some point; that is the end of the drip.
				_, _ = io.WriteString(c, " ")
			}
		}
	})
}

func TestMemoryForBodiesIsBounded(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	w := setup(t, options{
		config: func(c *Config) { c.MaxBodyBytes, c.BodyBudgetBytes = 64<<10, 64<<10 },
		broker: func(ctx *fasthttp.RequestCtx) { <-release; ctx.SetStatusCode(201) },
	})
	big := `{"items":[{"queue":"q","payload":"` + strings.Repeat("x", 40_000) + `"}]}`
	c := w.dial()
	c.send(w.push(big))
	await(t, w.broker.seen)
	r := w.ask(w.push(big))
	if r.StatusCode != 503 || r.code() != "gateway_overloaded" || r.Header.Get("Retry-After") != "1" {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
	families, err := w.metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	promised := uint64(0)
	for _, f := range families {
		if f.GetName() == "queengate_proxy_retry_after_seconds" && f.GetMetric()[0].GetHistogram().GetSampleSum() == 1 {
			promised = f.GetMetric()[0].GetHistogram().GetSampleCount()
		}
	}
	if promised != 1 {
		t.Errorf("promised waits of a second: %d counted, want 1", promised)
	}
	load := steady.StartFailing(t, func() error {
		conn, err := net.Dial("tcp", w.plain)
		if err != nil {
			return err
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(testkit.Patience))
		_, _ = io.WriteString(conn, w.push(big)) // a refusal may close the connection early
		r, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err == nil && r.StatusCode != 201 {
			return errors.New(r.Status)
		}
		return err
	})
	close(release)
	if r := c.read(); r.StatusCode != 201 {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
	load.Finish()
	testkit.Eventually(t, testkit.Patience, "the memory", func() bool { return w.gateway.budget.Used() == 0 })
	if r := w.ask(w.push(big)); r.StatusCode != 201 {
		t.Errorf("afterwards: got %d %q", r.StatusCode, r.body)
	}
}
