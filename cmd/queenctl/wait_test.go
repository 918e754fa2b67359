package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

func TestARefusalThatIsNoRateEndsTheCommand(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.ok("ephemeral", "configure", "q", "--max-length", "1", "--max-bytes", "0.05kB")
	c.fails("413", "ephemeral", "push", "q", `"`+strings.Repeat("x", 100)+`"`)
	c.ok("ephemeral", "push", "q", "1")
	c.fails("queue_full", "ephemeral", "push", "q", "2")

	c.ok("clusters", "set-status", c.cluster, "paused")
	c.eventually("the cluster is paused", "status")
	c.fails("the cluster is paused", "ephemeral", "pop", "q", "--wait", "1m")
}

func TestAnInterruptedPushFinishesItsRequest(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var requests atomic.Int32
	relay := proxyTo(t, c.saved("local").URL)
	relay.ModifyResponse = func(*http.Response) error {
		if requests.Add(1) == 2 {
			interrupt() // the batch is stored, and queenctl does not know yet
		}
		return nil
	}
	front := httptest.NewServer(relay)
	defer front.Close()

	file := c.file(numbered(5))
	var stderr strings.Builder
	c.app(nil, nil, &stderr).run(ctx, []string{"push", "orders", "-f", file, "--batch", "1", "--context", "local", "--url", front.URL})
	if !strings.Contains(stderr.String(), "2 messages pushed, continue with --from-line 3") || strings.Contains(stderr.String(), "may be") {
		t.Fatalf("got %s", stderr.String())
	}
	c.ok("push", "orders", "-f", file, "--from-line", "3")
	if got := c.payloads("orders"); got != numbered(5) {
		t.Errorf("got %q", got)
	}
}
