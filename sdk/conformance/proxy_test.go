//go:build system

package conformance

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// exchange is one request through the proxy, and its response.
type exchange struct {
	method, uri, body string
	requestHeader     http.Header
	began, ended      time.Time       // ended is zero while the request is open
	aborted           bool            // by the client
	connection        string          // the client's address
	gone              <-chan struct{} // closed when the client aborts

	status   int // 0: the connection is cut instead
	header   http.Header
	response string
}

// A fault handles a request in place of the proxy. forward sends x to the server and puts the response into x.
type fault func(x *exchange, forward func())

// loseResponse lets a request take effect and then cuts the connection.
func loseResponse(x *exchange, forward func()) {
	forward()
	x.status = 0
}

// hang neither forwards a request nor responds.
func hang(x *exchange, _ func()) { <-x.gone }

// holdUntil forwards requests once release is closed.
func holdUntil(release <-chan struct{}) fault {
	return func(x *exchange, forward func()) {
		select {
		case <-release:
			forward()
		case <-x.gone:
		}
	}
}

// refuse responds with an error that asks for a wait.
func refuse(status int, code string, wait time.Duration) fault {
	return func(x *exchange, _ func()) {
		x.respond(status, fmt.Sprintf(`{"error":"try later","code":%q,"request_id":"injected","retry_after_ms":%d,"outcome":"none"}`, code, wait.Milliseconds()))
		x.header.Set("Retry-After", fmt.Sprint(math.Ceil(wait.Seconds())))
	}
}

// unavailable responds 503. With the outcome unknown, the request takes effect first.
func unavailable(outcome string) fault {
	return func(x *exchange, forward func()) {
		if outcome == "unknown" {
			forward()
		}
		x.respond(503, fmt.Sprintf(`{"error":"the database is unavailable","code":"database_unavailable","request_id":"injected",
			"retryable":true,"retry_after_ms":100,"outcome":%q}`, outcome))
		x.header.Set("Retry-After", "1")
	}
}

func (x *exchange) respond(status int, body string) {
	x.status, x.header, x.response = status, http.Header{"Content-Type": {"application/json"}}, body
}

// always is the count of a fault that does not end.
const always = -1

type rule struct {
	path  string
	count int
	fault fault
}

// proxy stands between one scenario's driver and the server. It records requests and injects faults.
type proxy struct {
	url, target string

	mu        sync.Mutex // guards all below
	rules     []rule
	exchanges []exchange
	warned    string // the last request that got a warning although no fault had changed it
}

func newProxy(t *testing.T, target string) *proxy {
	p := &proxy{target: target}
	server := httptest.NewServer(p)
	p.url = server.URL
	t.Cleanup(func() {
		server.Config.Close() // ends open polls, for which Close would wait
		server.Close()
		if p.warned != "" {
			t.Errorf("the SDK's request got a warning: %s", p.warned)
		}
		if t.Failed() {
			all := p.requests("")
			if omitted := len(all) - 60; omitted > 0 {
				t.Logf("%d requests after the first 30 are omitted", omitted)
				all = slices.Concat(all[:30], all[30+omitted:])
			}
			for _, x := range all {
				t.Logf("%s %s %.300s\n\t-> %d %.400s", x.began.Format("05.000"), x.uri, x.body, x.status, x.response)
			}
		}
	})
	return p
}

// inject applies a fault to the next count requests whose path starts with /api/v1 and path. It replaces the path's last fault.
func (p *proxy) inject(path string, count int, f fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rules = append(slices.DeleteFunc(p.rules, func(r rule) bool { return r.path == path }), rule{path, count, f})
}

// requests returns the requests so far whose path starts with /api/v1 and path.
func (p *proxy) requests(path string) []exchange {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.exchanges), func(x exchange) bool { return !x.matches(path) })
}

// takeWarning returns the last warning, which then does not fail the scenario.
func (p *proxy) takeWarning() (warned string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	warned, p.warned = p.warned, ""
	return warned
}

func (x *exchange) matches(path string) bool {
	return path == "" || strings.HasPrefix(x.uri, "/api/v1"+path)
}

// begin records a request, and returns its index and its fault.
func (p *proxy) begin(x exchange) (int, fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.exchanges = append(p.exchanges, x)
	for i := range p.rules {
		if r := &p.rules[i]; r.count != 0 && x.matches(r.path) {
			r.count--
			return len(p.exchanges) - 1, r.fault
		}
	}
	return len(p.exchanges) - 1, func(_ *exchange, forward func()) { forward() }
}

func (p *proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	x := exchange{method: r.Method, uri: r.RequestURI, body: string(body), requestHeader: r.Header, began: time.Now(), connection: r.RemoteAddr, gone: r.Context().Done()}
	index, handle := p.begin(x)
	handle(&x, func() {
		p.forward(r.Context(), &x)
		if warning := x.header.Get("X-Queen-Warning"); warning != "" && x.uri == r.RequestURI && x.body == string(body) {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.warned = fmt.Sprintf("%s %.300s: %s", x.uri, x.body, warning)
		}
	})
	x.uri, x.body, x.ended, x.aborted = r.RequestURI, string(body), time.Now(), r.Context().Err() != nil
	p.mu.Lock()
	p.exchanges[index] = x
	p.mu.Unlock()
	if x.status == 0 {
		panic(http.ErrAbortHandler)
	}
	for name, values := range x.header {
		if name != "Content-Length" && name != "Connection" {
			w.Header()[name] = values
		}
	}
	w.WriteHeader(x.status)
	_, _ = io.WriteString(w, x.response) // an error means that the client has gone
}

// forward leaves x without a response if the server gives none.
func (p *proxy) forward(ctx context.Context, x *exchange) {
	body := strings.ReplaceAll(x.body, padding, "")
	req, err := http.NewRequestWithContext(ctx, x.method, p.target+x.uri, bytes.NewBufferString(body))
	if err != nil {
		return
	}
	req.Header = x.requestHeader.Clone()
	req.Header.Del("Accept-Encoding")
	resp, err := upstream.RoundTrip(req)
	if err != nil {
		return
	}
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); err == nil {
		x.status, x.header, x.response = resp.StatusCode, resp.Header, string(text)
	}
}
