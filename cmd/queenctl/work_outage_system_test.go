//go:build system

package main

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/queengate/queengate/client"
)

func TestWorkPausesWhileAProxyReportsAnOutage(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ post, head int }{
		"bad gateway":             {502, 502},
		"maintenance":             {503, 503},
		"static maintenance page": {405, 503},
		"gateway timeout":         {504, 504},
		"CDN":                     {521, 521},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorkTest(t, "--retry-limit", "0", "--max-deliveries", "1")
			w.push("a", "b", "c")
			var app proxiedApp
			var heads atomic.Int64
			p := w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
				switch {
				case heads.Load() >= 5:
					app.handle(rw, r)
				case r.Method == http.MethodHead:
					heads.Add(1)
					rw.WriteHeader(c.head)
				default:
					rw.Header().Set("Keep-Alive", "timeout=5") // as a proxy that runs on Node sends
					rw.WriteHeader(c.post)
				}
			}, "--concurrency", "4")
			w.awaitFinished(0)
			app.checkRan(t, "a b c")
			p.checkOutput(pausing, 1)
			p.checkOutput("available again", 1)
		})
	}
}

// Each status here is either the handler's own, or cannot be told from it. The job runs once for each retry.
func TestWorkFailsAJobWhileItsApplicationResponds(t *testing.T) {
	t.Parallel()
	statuses := []string{"302", "401", "403", "404", "405", "413", "422", "429", "502", "503", "504", "520"}
	const hangUp = -1
	for _, head := range []int{204, 302, 401, 404, 405, 500, 501, hangUp} {
		t.Run(fmt.Sprint("HEAD gets ", head), func(t *testing.T) {
			t.Parallel()
			w := newWorkTest(t, "--retry-limit", "0")
			w.push(statuses...)
			app := proxiedApp{headStatus: head}
			p := w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodHead && head == hangUp {
					panic(http.ErrAbortHandler)
				}
				app.handle(rw, r)
			})
			w.awaitFinished(int64(len(statuses)))
			app.checkRan(t, strings.Join(statuses, " "))
			p.checkOutput(pausing, 0)
		})
	}
}

func TestWorkKeepsWorkingIfEveryHeadGets503(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{"ordered": nil, "unordered": {"--unordered"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorkTest(t, append(flags, "--retry-limit", "1")...)
			w.push("502", "503")
			app := proxiedApp{headStatus: http.StatusServiceUnavailable}
			p := w.workEndpoint(app.handle)
			p.awaitOutput(pausing)
			for i, bad := range []string{"502", "503"} { // only a completed job shows that the others are at fault
				w.await("an attempt of "+bad, func() bool { return strings.Contains(app.ran(), bad) })
				w.pushItem(client.Item{Partition: "other", TransactionID: fmt.Sprint("healthy", i)})
				w.awaitDead(bad, "HTTP "+bad)
			}
			w.awaitFinished(2)
			p.checkOutput("respond to HEAD with 405", 1)
		})
	}
}

// More jobs fail than an ordinary trial has, and they are due again in each one.
func TestWorkReachesAHealthyJobBehindManyThatGet503(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--unordered", "--retry-limit", "0")
	const bad = 25
	for i := range bad {
		w.push(fmt.Sprint("bad-", i))
	}
	w.push("healthy")
	p := w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Queen-Job-Id") != "healthy" {
			rw.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		rw.WriteHeader(http.StatusNoContent)
	})
	w.awaitFinished(bad)
	p.checkOutput("respond to HEAD with 405", 1)
}

// The handler fails every HEAD. A bad job must not hold up other partitions, and the worker must still recognize an outage afterwards.
func TestWorkTellsABadJobFromAnOutageWithoutHead(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "0")
	app := proxiedApp{headStatus: http.StatusServiceUnavailable}
	p := w.workEndpoint(app.handle)
	w.push("503")
	p.awaitOutput(trying)
	w.pushItem(client.Item{Partition: "other", TransactionID: "healthy"})
	w.awaitFinished(1)

	w.push("502")
	w.await("the second bad job", func() bool { return strings.Contains(app.ran(), "502") })
	w.pushItem(client.Item{Partition: "other", TransactionID: "next"})
	w.awaitFinished(2)
	p.checkOutput(pausing, 1)

	app.down.Store(http.StatusServiceUnavailable)
	for i := range 12 {
		w.pushItem(client.Item{Partition: fmt.Sprint("p", i), TransactionID: "waits"})
	}
	w.await("the pause", func() bool { return strings.Count(w.read(p.output), pausing) == 2 })
	app.down.Store(0)
	w.awaitFinished(2)
}

// The slow job occupies the application, so the HEAD requests fail too.
func TestWorkReleasesAJobOnlyOnceAfterAProxysTimeout(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "1")
	w.push("504")
	app := proxiedApp{headStatus: http.StatusGatewayTimeout}
	w.workEndpoint(app.handle)
	w.awaitFinished(1)
	app.checkRan(t, "504 504 504")
}

// The limit allows a request a second, and responds to the others with 503, as nginx does.
func TestWorkLeavesAProxysRateLimitToTheJobs(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "0")
	w.push("a", "b", "c")
	var app proxiedApp
	limit := rate.NewLimiter(rate.Every(time.Second), 1)
	w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		if !limit.Allow() {
			rw.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		app.handle(rw, r)
	})
	w.awaitFinished(0)
	app.checkRan(t, "a b c")
}

func TestWorkWarnsOfAnEndpointThatPostponesEveryJob(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--unordered")
	w.push("a", "b", "c", "d")
	p := w.workEndpoint(func(rw http.ResponseWriter, _ *http.Request) {
		rw.Header().Set("Retry-After", "0")
		rw.WriteHeader(http.StatusTooManyRequests)
	}, "--concurrency", "4")
	p.awaitOutput("keeps postponing jobs")
}

// A job from before the outage finishes during it, which must not make the worker distrust its HEAD requests. The application then
// returns between a trial's POST and the HEAD.
func TestWorkUsesNoRetryInTheTrialsOfALongOutage(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--unordered", "--retry-limit", "0")
	var app proxiedApp
	var returning atomic.Bool
	finishLong := make(chan struct{})
	p := w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		app.handle(rw, r)
		if r.Header.Get("X-Queen-Job-Id") == "long" {
			select {
			case <-finishLong:
			case <-r.Context().Done():
			}
		} else if r.Method == http.MethodPost && returning.Load() {
			app.down.Store(0)
		}
	}, "--concurrency", "2")
	w.push("long")
	w.await("the long job", func() bool { return app.ran() == "long" })
	app.down.Store(http.StatusBadGateway)
	w.push("a")
	p.awaitOutput(pausing)
	close(finishLong)
	p.awaitOutput(trying)
	w.await("a trial", func() bool { return w.awaitJob("a", "retrying").Attempts > 1 })
	returning.Store(true)
	w.awaitFinished(0)
	app.checkRan(t, "long a")
	p.checkOutput("WARN", 1)
}

func TestWorkGivesUpAJobThatCrashesTheApplicationBehindAProxy(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "1")
	w.push("502", "next")
	var app proxiedApp
	var refusals atomic.Int64 // until the application has restarted
	w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		if refusals.Add(-1) >= 0 {
			rw.WriteHeader(http.StatusBadGateway)
			return
		}
		app.handle(rw, r)
		if r.Header.Get("X-Queen-Job-Id") == "502" {
			refusals.Store(3)
		}
	})
	w.awaitFinished(1)
	app.checkRan(t, "502 502 502 next")
}
