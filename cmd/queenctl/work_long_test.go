//go:build long

package main

import (
	"net/http"
	"testing"
	"time"
)

// The proxy's upstream drops packets, so a HEAD takes longer than the worker waits.
func TestWorkPausesIfAHeadGetsNoResponse(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "0")
	w.push("a")
	var app proxiedApp
	app.down.Store(http.StatusGatewayTimeout)
	p := w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodHead && app.down.Load() != 0 {
			<-r.Context().Done()
		}
		app.handle(rw, r)
	})
	p.awaitOutput(pausing)
	app.down.Store(0)
	w.awaitFinished(0)
	app.checkRan(t, "a")
}

// The job outlasts the usual timeouts of HTTP clients, 30 and 60 seconds, and two leases.
func TestWorkHasNoHiddenHTTPTimeout(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--unordered", "--retry-limit", "0")
	var seen requestLog
	const length = 65 * time.Second
	w.push("a")
	w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		seen.handle(rw, r)
		time.Sleep(length)
	}, "--concurrency", "2")
	time.Sleep(length)
	w.awaitFinished(0)
	seen.check(t, "a#1 ")
}
