package main

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/net/netutil"
)

const (
	pausing = "the application is unavailable; pausing"
	trying  = "trying a few jobs"
)

// proxiedApp is an application behind a proxy. It responds to a job whose id is a number with that status, and completes the others.
type proxiedApp struct {
	seen       requestLog   // the jobs that have reached the application
	down       atomic.Int64 // the proxy's own status, or 0 while the application is up
	headStatus int          // the application's response to a HEAD; 0 means 403
}

func (a *proxiedApp) handle(rw http.ResponseWriter, r *http.Request) {
	status := int(a.down.Load())
	switch {
	case status != 0:
	case r.Method == http.MethodHead:
		status = cmp.Or(a.headStatus, http.StatusForbidden)
	default:
		status, _ = strconv.Atoi(a.seen.add(r))
	}
	rw.WriteHeader(max(status, http.StatusNoContent))
}

// ran returns the ids of the jobs that have reached the application, without their attempts.
func (a *proxiedApp) ran() string {
	var ids []string
	for job := range strings.FieldsSeq(a.seen.String()) {
		id, _, _ := strings.Cut(job, "#")
		ids = append(ids, id)
	}
	return strings.Join(ids, " ")
}

func (a *proxiedApp) checkRan(t *testing.T, want string) {
	t.Helper()
	if got := a.ran(); got != want {
		t.Errorf("the application ran %q, want %q", got, want)
	}
}

func TestWorkSendsNoJobOrSecretInAHead(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "0")
	w.push("a")
	_, ln := w.serve("127.0.0.1:0", func(rw http.ResponseWriter, r *http.Request) {
		const want = "app.test /jobs 0 map[Connection:[close] User-Agent:[queenctl]]"
		got := fmt.Sprint(r.Host, " ", r.URL, " ", r.ContentLength, " ", r.Header)
		if r.Method == http.MethodHead && got != want {
			t.Errorf("got %s\nwant %s", got, want)
		}
		rw.WriteHeader(http.StatusBadGateway)
	})
	url := "http://" + ln.Addr().String() + "/jobs?token=secret"
	p := w.work("--post", url, "--header", "X-Secret: secret", "--header", "Host: app.test")
	p.awaitOutput(pausing)
	p.checkOutput("secret", 0)

	// A paused worker stops like any other.
	p.signal(syscall.SIGTERM)
	p.awaitExit(0)
	w.checkReleased("a")
}

func TestWorkSendsNoHeadAfterAPostponement(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "0")
	w.push("a")
	var requests atomic.Int64
	w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			t.Errorf("got a %s", r.Method)
		}
		if requests.Add(1) > 1 {
			rw.WriteHeader(http.StatusNoContent)
			return
		}
		rw.Header().Set("Retry-After", "0")
		rw.WriteHeader(http.StatusServiceUnavailable)
	})
	w.awaitFinished(0)
}

func TestWorkChecksAServerThatServesOneConnectionAtATime(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "0")
	w.push("503", "a")
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var app proxiedApp
	server := &http.Server{Handler: http.HandlerFunc(app.handle)}
	go func() { _ = server.Serve(netutil.LimitListener(ln, 1)) }()
	t.Cleanup(func() { server.Close() })
	p := w.work("--post", "http://"+ln.Addr().String())
	w.awaitFinished(1)
	p.checkOutput(pausing, 0)
}

// Nothing shows that an outage this short has happened.
func TestWorkUsesOneRetryIfTheApplicationReturnsBeforeTheHead(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "1")
	w.push("a")
	var app proxiedApp
	app.down.Store(http.StatusBadGateway)
	p := w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		app.handle(rw, r)
		app.down.Store(0)
	})
	w.awaitFinished(0)
	app.seen.check(t, "a#2 ")
	p.checkOutput("handler failed", 1)
}

func TestWorkGoesOnWhileOneOfTwoServersIsDown(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--unordered", "--retry-limit", "1")
	w.push("a", "b", "c", "d", "e", "f")
	var app proxiedApp
	var requests atomic.Int64
	p := w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		if requests.Add(1)%2 == 1 {
			rw.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		app.handle(rw, r)
	})
	w.awaitFinished(0)
	p.checkOutput("WARN", 0)
}
