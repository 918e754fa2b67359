package proxy

import (
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/proxy/internal/edge"
)

var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}

// echoMount answers with what a mounted handler sees.
var echoMount = Mount{Prefix: "/echo/", Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	http.SetCookie(w, &http.Cookie{Name: "a", Value: "1"})
	http.SetCookie(w, &http.Cookie{Name: "b", Value: "2"})
	fmt.Fprintf(w, "%s %s%s", r.URL.Scheme, r.RemoteAddr, body)
})}

// want checks the status and pairs of header names and values.
func (r reply) want(t *testing.T, status int, headers ...string) {
	t.Helper()
	if r.StatusCode != status {
		t.Errorf("status %d, want %d: %s", r.StatusCode, status, r.body)
	}
	for i := 0; i < len(headers); i += 2 {
		if got := r.Header.Get(headers[i]); got != headers[i+1] {
			t.Errorf("%s = %q, want %q", headers[i], got, headers[i+1])
		}
	}
}

func (c *wireConn) roundTrip(request string) reply {
	c.t.Helper()
	c.send(request)
	return c.read()
}

func onHost(host, request string) string {
	return strings.Replace(request, "acme.example.com", host, 1)
}

func TestMount(t *testing.T) {
	t.Parallel()
	w := setup(t, options{mounts: []Mount{echoMount, {Prefix: "/", Handler: echoMount.Handler, SharedHostsOnly: true}}})
	r := w.dialTLS().roundTrip("POST /echo/x HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\n hi")
	if r.body != "https 127.0.0.1:0 hi" || len(r.Cookies()) != 2 || r.Header.Get("X-Queen-Request-Id") == "" {
		t.Errorf("got %q with %v", r.body, r.Header)
	}
	w.ask(w.head("GET", "/echo")).want(t, 200)
	w.ask(w.head("GET", "/echoes")).want(t, 404)
	w.ask(w.head("GET", "/")).want(t, 404)
	w.ask(onHost("localhost", w.head("GET", "/"))).want(t, 200)
	w.ask(onHost("localhost", w.head("GET", "/other"))).want(t, 404)
	w.ask(w.head("POST", "/echo/", "Content-Length: 1048577")).want(t, 413)
}

// The body is far too large to buffer, so a client gets its start only if it is streamed.
func TestMountStreamsALargeBody(t *testing.T) {
	t.Parallel()
	const size = 1 << 40
	w := setup(t, options{mounts: []Mount{{Prefix: "/file", Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.(interface{ StreamBody(io.Reader, int) }).StreamBody(rand.Reader, size)
	})}}})
	c := w.dial()
	for _, method := range []string{"HEAD", "GET"} {
		c.send(w.head(method, "/file"))
		r, err := http.ReadResponse(c.br, &http.Request{Method: method})
		if err != nil || r.StatusCode != 200 || r.ContentLength != size {
			t.Fatalf("%s: got %v, %v", method, r, err)
		}
	}
	if _, err := c.br.Discard(1 << 20); err != nil {
		t.Error(err)
	}
}

func TestForwardedHeaders(t *testing.T) {
	t.Parallel()
	restrictKey := func(w *world) { w.contents.Keys[0].CIDRs = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")} }
	log := &logBook{}
	w := setup(t, options{mounts: []Mount{echoMount}, contents: restrictKey, log: log, config: func(c *Config) {
		c.TrustedProxies = loopback
	}})
	for forwarded, want := range map[string]string{
		"":                             "http 127.0.0.1:0",
		"junk, 203.0.113.9, 192.0.2.1": "http 192.0.2.1:0",
		"192.0.2.1:4711, 127.0.0.9":    "http 192.0.2.1:0",
		"::ffff:192.0.2.1":             "http 192.0.2.1:0",
		"[2001:db8::1]:80":             "http [2001:db8::1]:0",
		"203.0.113.9\r\nx-forwarded-for: 192.0.2.1": "http 192.0.2.1:0",
		"192.0.2.1\r\nX-Forwarded-Proto: https":     "https 192.0.2.1:0",
	} {
		if got := w.ask(w.head("GET", "/echo", "X-Forwarded-For: "+forwarded)).body; got != want {
			t.Errorf("%q: got %q, want %q", forwarded, got, want)
		}
	}
	r := w.ask(w.push(aPush, "X-Forwarded-For: 192.0.2.1"))
	r.want(t, 201)
	if lines := log.of(r.Header.Get("X-Queen-Request-Id")); !strings.Contains(fmt.Sprint(lines), "client=192.0.2.1") {
		t.Errorf("the log does not name the client: %q", lines)
	}
	w.ask(w.push(aPush, "X-Forwarded-For: 192.0.2.1, 203.0.113.9")).want(t, 403)
	w.ask(w.push(aPush, "X-Forwarded-For: 192.0.2.1, unknown")).want(t, 400)

	direct := setup(t, options{contents: restrictKey})
	direct.ask(direct.push(aPush, "X-Forwarded-For: 192.0.2.1")).want(t, 403)
}

func proxyHeader(t *testing.T, version byte, client string, fields ...proxyproto.TLV) string {
	a := &net.TCPAddr{IP: net.ParseIP(client), Port: 9}
	h := proxyproto.HeaderProxyFromAddrs(version, a, a)
	err := h.SetTLVs(fields)
	b, formatErr := h.Format()
	if err != nil || formatErr != nil {
		t.Fatal(err, formatErr)
	}
	return string(b)
}

func TestNamedClientsDoNotInheritTrust(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		networks, named, want string // named: by a PROXY protocol header, if any
		warns                 bool
	}{
		"every address":         {"0.0.0.0/0", "192.0.2.1", "http 192.0.2.1:0", true},
		"the other family":      {"0.0.0.0/0 ::/0", "2001:db8::1", "http [2001:db8::1]:0", true},
		"both halves":           {"0.0.0.0/1 128.0.0.0/1", "192.0.2.1", "http 192.0.2.1:0", true},
		"the sender's network":  {"127.0.0.0/8", "127.0.0.9", "http 127.0.0.9:0", false},
		"a CDN in front":        {"127.0.0.0/8 192.0.2.0/24", "192.0.2.1", "https 203.0.113.9:0", false},
		"an HTTP load balancer": {"0.0.0.0/0", "", "https 203.0.113.9:0", true},
	} {
		log := &logBook{}
		w := setup(t, options{mounts: []Mount{echoMount}, log: log, config: func(cfg *Config) {
			cfg.ProxyProtocol = c.named != ""
			for network := range strings.FieldsSeq(c.networks) {
				cfg.TrustedProxies = append(cfg.TrustedProxies, netip.MustParsePrefix(network))
			}
		}})
		request := w.head("GET", "/echo", "X-Forwarded-For: 198.51.100.1, 203.0.113.9", "X-Forwarded-Proto: https")
		if c.named != "" {
			request = proxyHeader(t, 2, c.named) + request
		}
		if got := w.ask(request).body; got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		log.mu.Lock()
		if warned := strings.Contains(log.text.String(), "trusts the whole internet"); warned != c.warns {
			t.Errorf("%s: warned %t", name, warned)
		}
		log.mu.Unlock()
	}
}

func TestTLSThatEndsAtATCPLoadBalancer(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: func(c *Config) {
		c.TrustedProxies, c.ProxyProtocol, c.HSTS, c.RequireHTTPS = loopback, true, time.Hour, true
	}})
	push := func(flags ...byte) reply {
		return w.ask(proxyHeader(t, 2, "192.0.2.1", proxyproto.TLV{Type: proxyproto.PP2_TYPE_SSL, Value: flags}) + w.push(aPush))
	}
	push(1, 0, 0, 0, 0).want(t, 201, "Strict-Transport-Security", "max-age=3600")
	push(0, 0, 0, 0, 1).want(t, 400) // HAProxy sends the field for plain connections too
	push().want(t, 400)
}

func TestProxyProtocol(t *testing.T) {
	t.Parallel()
	address, parked, ended := parking(t)
	w := setup(t, options{address: address, mounts: []Mount{echoMount}, config: func(c *Config) {
		c.TrustedProxies, c.ProxyProtocol, c.MaxAddressConns, c.HeadTime = loopback, true, 1, time.Hour
	}})
	header := func(version byte, client string) string { return proxyHeader(t, version, client) }
	w.dial() // a silent connection must not block the others
	request := w.head("GET", "/echo", "X-Forwarded-For: 203.0.113.9")
	if got := w.dial().roundTrip(header(1, "2001:db8::1") + request).body; got != "http [2001:db8::1]:0" {
		t.Errorf("version 1: %q", got)
	}
	raw, err := net.Dial("tcp", w.secure)
	if err != nil {
		t.Fatal(err)
	}
	w.client(raw).send(header(2, "192.0.2.2"))
	if got := w.client(tls.Client(raw, w.clientTLS)).roundTrip(request).body; got != "https 192.0.2.2:0" {
		t.Errorf("version 2 before TLS: %q", got)
	}
	for name, input := range map[string]string{"no header": request, "second connection of a /64": header(2, "2001:db8::2") + request} {
		c := w.dial()
		if c.send(input); !c.ended() {
			t.Errorf("%s: the connection was served", name)
		}
	}

	poll := w.dial()
	poll.send(header(2, "192.0.2.3") + w.head("GET", "/api/v1/pop/queue/q?wait=true&timeout=80000"))
	await(t, parked)
	w.awaitDetached(1)
	poll.Close()
	await(t, ended)

	untrusted := setup(t, options{config: func(c *Config) { c.ProxyProtocol = true }})
	untrusted.ask(untrusted.push(aPush)).want(t, 201)
	untrusted.ask(header(1, "192.0.2.1")+untrusted.push(aPush)).want(t, 400)
}

func TestBadCredentialsAreThrottledAndValidOnesPass(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: func(c *Config) { c.MaxAuthFailures, c.RefusalHold = 1, time.Millisecond }})
	bad := strings.Replace(w.push(aPush), w.key, "qk_wrong", 1)
	c := w.dial()
	c.roundTrip(bad).want(t, 401)
	if r := c.roundTrip(bad); r.StatusCode != 429 || r.code() != "auth_throttled" || r.Header.Get("Retry-After") == "" {
		t.Errorf("second failure: %d %s", r.StatusCode, r.body)
	}
	c.roundTrip(strings.Replace(bad, "qk_wrong", "an.expired.token", 1)).want(t, 401)
	c.roundTrip(w.push(aPush)).want(t, 201)

	f, now := edge.NewAuthFailures(1), time.Now()
	a, sameNetwork := netip.MustParseAddr("2001:db8::1"), netip.MustParseAddr("2001:db8::2")
	_ = f.Record(a, now)
	e := f.Record(sameNetwork, now)
	for d := time.Duration(0); d < time.Minute; d += 10 * time.Millisecond { // further attempts must not prolong the throttling
		if f.Record(a, now.Add(d)) == nil {
			t.Fatalf("the throttling ended after %v", d)
		}
	}
	if e == nil || e.RetryAfterSeconds() != 60 || f.Record(a, now.Add(time.Minute)) != nil {
		t.Errorf("want the /64 throttled for one minute, got %+v", e)
	}
}

func TestSecurityHeaders(t *testing.T) {
	t.Parallel()
	const hsts, nosniff = "Strict-Transport-Security", "X-Content-Type-Options"
	w := setup(t, options{config: func(c *Config) { c.HSTS, c.TrustedProxies = time.Hour, loopback }})
	w.dialTLS().roundTrip(w.push(aPush)).want(t, 201, hsts, "max-age=3600", nosniff, "nosniff")
	w.dialTLS().roundTrip(w.head("POST", "/api/v1/push", "Content-Length: 999999999")).want(t, 413, hsts, "max-age=3600", nosniff, "nosniff")
	w.dialTLS().roundTrip(onHost("acme.localhost:8443", w.push(aPush))).want(t, 201, hsts, "")
	w.ask(w.push(aPush, "X-Forwarded-Proto: https")).want(t, 201, hsts, "max-age=3600")
	w.ask(w.push(aPush)).want(t, 201, hsts, "")
	w.ask("nonsense\r\n\r\n").want(t, 400, nosniff, "nosniff")
}

func TestCORS(t *testing.T) {
	t.Parallel()
	const allow, app, zeta = "Access-Control-Allow-Origin", "https://app.example", "https://zeta.example"
	w := setup(t, options{mounts: []Mount{echoMount}, contents: func(w *world) {
		w.cluster.CORSOrigins, w.other.CORSOrigins = []string{app}, []string{zeta}
	}})
	preflight := func(host, origin string) reply {
		return w.ask("OPTIONS /api/v1/push HTTP/1.1\r\nHost: " + host + "\r\nOrigin: " + origin +
			"\r\nAccess-Control-Request-Method: POST\r\nAccess-Control-Request-Headers: authorization\r\n\r\n")
	}
	preflight("acme.example.com", app).want(t, 204, allow, app, "Access-Control-Allow-Headers", "authorization", "Access-Control-Allow-Credentials", "")
	preflight("acme.example.com", zeta).want(t, 403, allow, "")
	preflight("unknown.example.com", app).want(t, 403, allow, "")
	preflight("localhost", zeta).want(t, 204, allow, zeta)
	preflight("localhost", app+".evil").want(t, 403, allow, "")

	w.ask(w.push(aPush, "Origin: "+app)).want(t, 201, allow, app, "Vary", "Origin", "Access-Control-Expose-Headers", exposedHeaders)
	w.ask(strings.Replace(w.push(aPush, "Origin: "+app), w.key, "wrong", 1)).want(t, 401, allow, app)
	w.ask(onHost("localhost", w.push(aPush, "Origin: "+zeta))).want(t, 201, allow, "")
	w.ask(w.head("GET", "/echo", "Origin: "+app)).want(t, 200, allow, "")
}

func TestGzipBodies(t *testing.T) {
	t.Parallel()
	const encoding = "Content-Encoding: gzip"
	compress := func(s string) string {
		var b bytes.Buffer
		z := gzip.NewWriter(&b)
		io.WriteString(z, s)
		z.Close()
		return b.String()
	}
	w := setup(t, options{contents: func(w *world) { w.cluster.Limits.MaxBodyBytes = one[int64](50_000) }})
	largest := aPush + strings.Repeat(" ", 50_000-len(aPush))
	w.ask(w.push(compress(largest), encoding)).want(t, 201)
	if got := await(t, w.broker.seen); got.body != largest || got.header("Content-Encoding") != "" {
		t.Errorf("the broker got %d bytes with %q", len(got.body), got.head)
	}
	w.ask(w.push(compress(largest+" "), encoding)).want(t, 413, "X-Queen-Limit-Name", "body")
	valid := compress(aPush)
	for _, body := range []string{aPush, valid[:len(valid)-1], valid + "x"} {
		w.ask(w.push(body, encoding)).want(t, 400)
	}
	for _, other := range []string{"br", "gzip, gzip", "gzip\r\n" + encoding} {
		w.ask(w.push(valid, "Content-Encoding: "+other)).want(t, 415)
	}
	testkit.Eventually(t, testkit.Patience, "the body budget is released", func() bool { return w.gateway.budget.Used() == 0 })
}

// It runs alone, because the client must send 20 MiB before the gateway stops reading a refused request.
func TestChunkExtensionsAndVersions(t *testing.T) {
	w := setup(t, options{})
	chunked := func(extension string) string {
		return w.head("POST", "/api/v1/push", "Transfer-Encoding: chunked") + fmt.Sprintf("%x%s\r\n%s\r\n0\r\n\r\n", len(aPush), extension, aPush)
	}
	for _, extension := range []string{";a=\x00", ";a=" + strings.Repeat("x", 20<<20)} {
		for _, c := range []*wireConn{w.dial(), w.dialTLS()} {
			c.roundTrip(chunked(`;a="b c";d`)+chunked(extension)).want(t, 201)
			if r := c.read(); r.StatusCode != 400 || !strings.Contains(r.body, "chunk extension") {
				t.Errorf("%.10q: %d %s", extension, r.StatusCode, r.body)
			}
		}
	}
	for version, status := range map[string]int{"1.0": 201, "0.9": 400, "1.2": 400, "2.0": 400} {
		w.ask(strings.Replace(w.push(aPush), "HTTP/1.1", "HTTP/"+version, 1)).want(t, status)
	}
}
