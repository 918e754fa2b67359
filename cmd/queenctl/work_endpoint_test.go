package main

import (
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

const cannotReach = "cannot reach the endpoint"

// requestLog records what an endpoint has received.
type requestLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *requestLog) printf(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fmt.Fprintf(&l.text, format, args...)
}

// add reads a request, records its job as "id#attempt ", and returns the id.
func (l *requestLog) add(r *http.Request) string {
	_, _ = io.Copy(io.Discard, r.Body)
	id := r.Header.Get("X-Queen-Job-Id")
	l.printf("%s#%s ", id, r.Header.Get("X-Queen-Job-Attempt"))
	return id
}

func (l *requestLog) handle(rw http.ResponseWriter, r *http.Request) {
	l.add(r)
	rw.WriteHeader(http.StatusNoContent)
}

func (l *requestLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (l *requestLog) check(t *testing.T, want string) {
	t.Helper()
	if got := l.String(); got != want {
		t.Errorf("the endpoint got:\n%s\nwant:\n%s", got, want)
	}
}

func TestWorkEndpointGetsItsJob(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t)
	w.pushAwkwardJobs()
	w.write("headers", "Authorization: Bearer s3cret==\r\n\r\nHost: app.test\r\n")
	var seen requestLog
	p := w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		rw.WriteHeader(http.StatusNoContent)
		for _, name := range []string{"Id", "Queue", "Partition", "Attempt", "Failures", "Last-Attempt", "Headers"} {
			raw := r.Header.Get("X-Queen-Job-" + name)
			value, err := url.PathUnescape(raw)
			if asForm, _ := url.QueryUnescape(raw); err != nil || asForm != value {
				t.Errorf("%s is %q, which decoders read differently", name, raw)
			}
			seen.printf("%s|", value)
			r.Header.Del("X-Queen-Job-" + name)
		}
		body, _ := io.ReadAll(r.Body)
		seen.printf("%s|%s\n", r.Header.Get("Traceparent"), body)
		r.Header.Del("Traceparent")
		r.Header.Del("Content-Length")
		const want = "POST app.test /jobs map[Authorization:[Bearer s3cret==] Content-Type:[application/json] User-Agent:[queenctl] X-Site:[a:b]]"
		if got := fmt.Sprint(r.Method, " ", r.Host, " ", r.URL, " ", r.Header); got != want {
			t.Errorf("got %s\nwant %s", got, want)
		}
	}, "--header", "@headers", "--header", "x-site=a:b")
	w.awaitFinished(0)
	if seen.check(t, awkwardJobsSeen); strings.Contains(w.read(p.output), "s3cret") {
		t.Error("the log has the secret")
	}
}

func TestWorkEndpointResults(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--unordered", "--retry-limit", "1")
	var seen requestLog
	began := time.Now()
	p := w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodHead {
			return
		}
		var status int
		code, kind, _ := strings.Cut(seen.add(r), "-")
		_, _ = fmt.Sscan(code, &status)
		if after := map[string]string{"seconds": "600", "date": began.Add(11 * time.Minute).UTC().Format(http.TimeFormat), "nonsense": "NaN"}[kind]; after != "" {
			rw.Header().Set("Retry-After", after)
		}
		rw.Header().Set("Location", "https://ann:secret@app.test/login?token=secret")
		if kind == "cut" {
			rw.Header().Set("Content-Length", "1000")
		}
		rw.WriteHeader(status)
		fmt.Fprint(rw, "the cause")
		for i := 0; kind == "flood" && i < 1000; i++ {
			_, _ = rw.Write(make([]byte, 100_000))
		}
	}, "--concurrency", "2", "--expect", "200")
	defer p.watchMemory()()
	w.push("200", "422", "500", "307", "429", "503", "429-seconds", "503-date", "503-nonsense", "500-seconds", "200-cut", "422-flood")

	runs := map[string]int{"200": 1, "422": 1, "422-flood": 1, "429-seconds": 1, "503-date": 1, "200-cut": 2, "307": 2}
	for _, id := range []string{"500", "429", "503", "503-nonsense", "500-seconds"} {
		w.awaitDead(id, "HTTP "+id[:3]+": the cause")
		runs[id] = 2
	}
	w.awaitDead("307", "HTTP 307 to https://app.test/login: the cause")
	w.awaitDead("422", "HTTP 422: the cause")
	w.awaitDead("422-flood", "HTTP 422: the cause")
	w.awaitDead("200-cut", "HTTP 200, but the response is incomplete")
	for _, id := range []string{"429-seconds", "503-date"} {
		if job := w.awaitJob(id, "retrying"); job.Failures != 0 || job.RetryAt == nil || job.RetryAt.Before(began.Add(10*time.Minute)) {
			t.Errorf("%s: %+v", id, job.JobState)
		}
	}
	w.await("the last job", func() bool { return *w.jobs("running").Counts == wire.JobCounts{Retrying: 2, Dead: 9} })
	for id, want := range runs {
		if got := strings.Count(" "+seen.String(), " "+id+"#"); got != want {
			t.Errorf("%s was posted %d times, want %d", id, got, want)
		}
	}
}

func TestWorkWaitsBehindAPortForwarder(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "0")
	ln, err := net.Listen("tcp", testkit.FreeAddr(t))
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			conn.Close()
		}
	}()
	w.work("--post", "http://"+ln.Addr().String()).awaitOutput("connection closed before a request")
	ln.Close()
	w.push("a")
	var seen requestLog
	w.serve(ln.Addr().String(), seen.handle)
	w.awaitFinished(0)
	seen.check(t, "a#1 ")
}

func TestWorkChecksTheEndpointsCertificate(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "0")
	var seen requestLog
	server := httptest.NewTLSServer(http.HandlerFunc(seen.handle))
	defer server.Close()
	w.push("a")
	w.work("--post", server.URL).awaitOutput("unknown authority")
	w.write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	w.env["SSL_CERT_FILE"] = filepath.Join(w.dir, "ca.pem")
	w.work("--post", server.URL)
	w.awaitFinished(0)
	seen.check(t, "a#1 ")
}

// The endpoint closes a kept connection when its second request arrives, which is the worst moment.
func TestWorkFailsNoJobOnAClosedIdleConnection(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--unordered", "--retry-limit", "0")
	var seen requestLog
	var used sync.Map
	w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		seen.handle(rw, r)
		if _, again := used.LoadOrStore(r.RemoteAddr, true); again {
			panic(http.ErrAbortHandler)
		}
	})
	for _, id := range []string{"a", "b"} {
		w.push(id)
		w.awaitFinished(0)
	}
	seen.check(t, "a#1 b#1 b#2 ")
}

// A release raises the attempt of every job in its batch, also of those that were never posted.
func TestWorkFailsNoJobOfAReleasedBatchOnAReset(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "0")
	w.push("a", "b")
	var seen requestLog
	var posted sync.Map
	w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		if _, again := posted.LoadOrStore(seen.add(r), true); !again {
			conn, _, _ := http.NewResponseController(rw).Hijack()
			_ = conn.(*net.TCPConn).SetLinger(0)
			conn.Close()
			return
		}
		rw.WriteHeader(http.StatusNoContent)
	})
	w.awaitFinished(0)
	seen.check(t, "a#1 a#2 b#2 b#3 ")
}

// A due retry is delivered before a new job, so postponed jobs that kept their slots would take all of them.
func TestWorkRunsOtherJobsBesidePostponedOnes(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--unordered")
	w.push("busy1", "busy2", "busy3", "busy4", "healthy")
	var seen requestLog
	w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		if seen.add(r) != "healthy" {
			rw.Header().Set("Retry-After", "1")
			rw.WriteHeader(http.StatusTooManyRequests)
			return
		}
		rw.WriteHeader(http.StatusNoContent)
	})
	w.await("the healthy job", func() bool { return strings.Contains(seen.String(), "healthy") })
}

// The attempt of b rises behind a, but its failures do not.
func TestWorkReportsFailuresAndTheLastAttempt(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "1")
	w.push("a", "b")
	var seen requestLog
	w.workEndpoint(func(rw http.ResponseWriter, r *http.Request) {
		id := seen.add(r)
		seen.printf("%s %s, ", r.Header.Get("X-Queen-Job-Failures"), r.Header.Get("X-Queen-Job-Last-Attempt"))
		if id == "a" {
			rw.WriteHeader(http.StatusInternalServerError)
			return
		}
		rw.WriteHeader(http.StatusNoContent)
	})
	w.awaitFinished(1)
	seen.check(t, "a#1 0 false, a#2 1 true, b#3 0 false, ")
}

// respondWithID responds to a job with the status that is its id.
func respondWithID(rw http.ResponseWriter, r *http.Request) {
	status, _ := strconv.Atoi(r.Header.Get("X-Queen-Job-Id"))
	rw.WriteHeader(status)
	fmt.Fprint(rw, "Welcome")
}

// The endpoint is a catch-all page, or a handler that reports success with 200. The queue would drop a job that fails.
func TestWorkStopsAtAnEndpointThatRespondsWith200(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{"ordered": nil, "unordered": {"--unordered"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorkTest(t, append(flags, "--retry-limit", "0", "--dlq=false")...)
			w.push("a", "b", "c")
			var seen requestLog
			p := w.workEndpoint(func(_ http.ResponseWriter, r *http.Request) { seen.add(r) })
			p.awaitExit(exitFailure)
			p.checkOutput("responded with 200, but since 0.11.0, only 204 completes a job", 1)
			seen.check(t, "a#1 ")
			w.checkReleased("a")
			if counts := w.jobs("waiting").Counts; counts.Waiting+counts.Retrying != 3 {
				t.Errorf("want all jobs in the queue, got %+v", counts)
			}
		})
	}
}

// Once the status is settled, another 2xx fails only its job.
func TestWorkTellsAWebPageFromItsHandler(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		flags, ids []string
		dead, want string
	}{
		"after a 204": {nil, []string{"204", "200"}, "200", "HTTP 200 instead of the expected 204: Welcome"},
		"expect 204":  {[]string{"--expect", "204"}, []string{"202", "204"}, "202", "HTTP 202 instead of the expected 204"},
		"expect 200":  {[]string{"--expect", "200"}, []string{"204", "200"}, "204", "HTTP 204 instead of the expected 200"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorkTest(t, "--retry-limit", "0")
			w.push(c.ids...)
			p := w.workEndpoint(respondWithID, c.flags...)
			w.awaitFinished(1)
			w.awaitDead(c.dead, c.want)
			p.checkOutput("stopping", 0)
		})
	}
}

// The first attempt uses no retry if it looks like a deployment: after a reset, or if the application is gone.
func TestWorkGivesUpAJobThatBreaksItsConnection(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{"close": "a#1 a#2 ", "reset": "a#1 a#2 a#3 ", "crash": "a#1 a#2 a#3 "} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorkTest(t, "--retry-limit", "1")
			var seen requestLog
			addr := testkit.FreeAddr(t)
			var ln atomic.Value
			handler := func(rw http.ResponseWriter, r *http.Request) {
				seen.add(r)
				conn, _, _ := http.NewResponseController(rw).Hijack()
				defer conn.Close()
				switch name {
				case "reset":
					_ = conn.(*net.TCPConn).SetLinger(0)
				case "crash":
					ln.Load().(net.Listener).Close()
				}
			}
			listen := func() {
				_, l := w.serve(addr, handler)
				ln.Store(l)
			}
			listen()
			w.push("a")
			p := w.work("--post", "http://"+addr)
			for crashes := 1; name == "crash" && crashes <= 2; crashes++ {
				w.await("a warning", func() bool { return strings.Count(w.read(p.output), cannotReach) == crashes })
				listen()
			}
			w.awaitDead("a", "no response")
			seen.check(t, want)
		})
	}
}

func TestWorkTimeoutsEndARequest(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "0")
	var seen requestLog
	hang := func(_ http.ResponseWriter, r *http.Request) {
		seen.add(r)
		<-r.Context().Done()
	}
	w.push("a")
	p := w.workEndpoint(hang, "--stop-timeout", "100ms")
	w.await("the request", func() bool { return seen.String() != "" })
	p.signal(syscall.SIGTERM)
	p.awaitExit(0)
	w.checkReleased("a")

	w.workEndpoint(hang, "--job-timeout", "1s")
	w.awaitDead("a", "timed out after 1s")
	seen.check(t, "a#1 a#2 ")
}
