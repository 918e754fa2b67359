//go:build system

package conformance

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// scriptedFault is a fault that a Celery or Django test has asked for. testdata/tasks/faults.py describes the kinds.
type scriptedFault struct {
	kind, method string
	pattern      *regexp.Regexp
	matches      atomic.Int32
	late         atomic.Pointer[exchange]
	hit, ended   chan struct{}
	once         sync.Once
}

func (f *scriptedFault) apply(x *exchange, forward func()) {
	if !f.pattern.MatchString(x.uri + " " + x.body) {
		forward()
		return
	}
	hit := func() { f.once.Do(func() { close(f.hit) }) }
	switch n := f.matches.Add(1); {
	case f.kind == "hold", f.kind == "newer" && n == 2:
		hit()
		holdUntil(f.ended)(x, forward)
	case f.kind == "newer" && n == 1:
		loseResponse(x, forward)
	case f.kind == "mute", f.kind == "lost" && n == 1:
		loseResponse(x, forward)
		hit()
	case f.kind == "limited", f.kind == "429" && n == 1:
		refuse(http.StatusTooManyRequests, "rate_limited", 100*time.Millisecond)(x, forward)
		hit()
	case f.kind == "late" && n == 1:
		f.late.Store(new(*x))
		hit()
	case f.kind == "slow":
		forward()
		time.Sleep(100 * time.Millisecond)
	case f.kind == "cut":
		hit()
	default:
		forward()
	}
}

// scriptFaults lets a Python test control a proxy, and returns the environment variable that it needs.
func scriptFaults(t *testing.T, p *proxy) string {
	var current atomic.Pointer[scriptedFault]
	mux := http.NewServeMux()
	mux.HandleFunc("/begin", func(_ http.ResponseWriter, r *http.Request) {
		f := &scriptedFault{
			kind: r.FormValue("kind"), method: r.FormValue("method"), pattern: regexp.MustCompile(r.FormValue("pattern")),
			hit: make(chan struct{}), ended: make(chan struct{}),
		}
		if f.method == http.MethodDelete { // a timer is read at the same URI first
			f.matches.Store(-1)
		}
		current.Store(f)
		p.inject("", always, f.apply)
	})
	mux.HandleFunc("/await", func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-current.Load().hit:
		case <-r.Context().Done():
		}
	})
	mux.HandleFunc("/end", func(_ http.ResponseWriter, r *http.Request) {
		f := current.Load()
		p.inject("", 0, nil)
		close(f.ended)
		if x := f.late.Load(); x != nil {
			late, response := httptest.NewRequestWithContext(r.Context(), f.method, x.uri, strings.NewReader(x.body)), httptest.NewRecorder()
			late.Header = x.requestHeader
			p.ServeHTTP(response, late)
			cancelledByRetry := response.Code == http.StatusNotFound && strings.HasSuffix(x.uri, "/jobs/cancel")
			if response.Code/100 != 2 && !cancelledByRetry {
				t.Errorf("the late request %s got %d %s", x.uri, response.Code, response.Body)
			}
		}
	})
	mux.HandleFunc("/requests", func(w http.ResponseWriter, r *http.Request) {
		var bodies []string
		for _, x := range p.requests(r.FormValue("path")) {
			bodies = append(bodies, x.body)
		}
		_, _ = w.Write([]byte(strings.Join(bodies, "\n"))) // the test notices a failure
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return "FAULT_URL=" + server.URL
}
