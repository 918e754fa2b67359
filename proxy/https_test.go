package proxy

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
)

// These tests give a connection its peer with a PROXY protocol header. That peer is not trusted.
func peersByProxyProtocol(c *Config) {
	c.TrustedProxies, c.ProxyProtocol = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}, true
}

func TestPlainHTTPIsRefusedOrRedirected(t *testing.T) {
	t.Parallel()
	w := setup(t, options{
		mounts: []Mount{echoMount, {Prefix: acmeChallengePath, Handler: echoMount.Handler}},
		config: func(c *Config) { peersByProxyProtocol(c); c.RequireHTTPS = true },
	})
	from := func(peer, request string) reply { return w.ask(proxyHeader(t, 1, peer) + request) }
	anonymous := func(method, host, path string) string {
		return method + " " + path + " HTTP/1.1\r\nHost: " + host + "\r\nCookie: analytics=1\r\n\r\n"
	}
	const outside, inside, local = "192.0.2.1", "10.0.0.5", "127.0.0.2"

	for _, request := range []string{w.push(aPush), w.head("GET", "/api/v1/pop/queue/q"), anonymous("POST", "a.example", "/echo")} {
		r := from(outside, request)
		if r.want(t, 400, "Location", ""); !strings.Contains(r.body, "change http:// to https://") {
			t.Errorf("the refusal does not name the fix: %s", r.body)
		}
	}
	if len(w.broker.seen) > 0 {
		t.Error("a refused request reached the broker")
	}

	_, port, _ := net.SplitHostPort(w.secure)
	from(outside, anonymous("GET", "a.example", "/echo")).want(t, 308, "Location", "https://a.example/echo")
	from(outside, anonymous("GET", "[::1]:80", "/a%2Fb?c=d")).want(t, 308, "Location", "https://[::1]/a%2Fb?c=d")
	from(outside, anonymous("GET", "a.example:8080", "/")).want(t, 308, "Location", "https://a.example:"+port+"/")
	from(outside, anonymous("GET", "a.example", acmeChallengePath+"token")).want(t, 200)

	const forwarded, secure, plain = "X-Forwarded-For: " + outside, "X-Forwarded-Proto: https", "X-Forwarded-Proto: http"
	from(local, w.push(aPush)).want(t, 201)
	from(inside, w.push(aPush)).want(t, 400)
	from(inside, w.push(aPush, forwarded, secure)).want(t, 201) // a load balancer that ends TLS and is not listed
	from(inside, w.push(aPush, forwarded, plain)).want(t, 400)
	from(local, w.push(aPush, forwarded, secure)).want(t, 201)
	from(local, w.push(aPush, forwarded, plain)).want(t, 400)
	from(outside, w.push(aPush, secure)).want(t, 400)
	from(inside, w.push(aPush, "Forwarded: for="+outside+";proto=https")).want(t, 201)
	from(outside, w.push(aPush, "Forwarded: proto=https")).want(t, 400)
}

func TestTLSThatEndsAtATrustedHTTPLoadBalancer(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: func(c *Config) { c.TrustedProxies, c.RequireHTTPS, c.RedirectPort = loopback, true, 4443 }})
	const client = "X-Forwarded-For: 192.0.2.1"
	w.ask(w.push(aPush, client, "X-Forwarded-Proto: https")).want(t, 201)
	w.ask(w.push(aPush, client, "X-Forwarded-Proto: http")).want(t, 400)
	w.ask("GET / HTTP/1.1\r\nHost: a.example\r\n"+client+"\r\n\r\n").want(t, 308, "Location", "https://a.example:4443/")
	w.dialTLS().roundTrip(w.push(aPush, client)).want(t, 201)

	for forwarded, status := range map[string]int{
		"for=192.0.2.1;proto=https":                           201,
		`For="[2001:db8::1]:80"; Proto="HTTPS"`:               201,
		"for=192.0.2.1;proto=https, for=127.0.0.2;proto=http": 201, // through a second trusted proxy
		"for=10.0.0.1;proto=http, for=192.0.2.1;proto=https":  201, // the client has a proxy of its own
		"proto=https, for=192.0.2.1;proto=http":               400,
		"for=192.0.2.1":                                       400,
	} {
		w.ask(w.push(aPush, client, "Forwarded: "+forwarded)).want(t, status)
	}
	w.dialTLS().roundTrip(w.push(aPush, client, "Forwarded: for=192.0.2.1;proto=http")).want(t, 201)
	w.ask(w.push(aPush, client, "Forwarded: proto=https", "X-Forwarded-Proto: http")).want(t, 400)
}

func TestAnUnlistedProxyDoesNotWidenAKeysNetworks(t *testing.T) {
	t.Parallel()
	claims := Mount{Prefix: "/claims", Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, ClaimedAddrs(r))
	})}
	restrictKey := func(w *world) {
		for _, network := range []string{"10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "198.51.100.0/24"} {
			w.contents.Keys[0].CIDRs = append(w.contents.Keys[0].CIDRs, netip.MustParsePrefix(network))
		}
	}
	w := setup(t, options{mounts: []Mount{claims}, contents: restrictKey, config: peersByProxyProtocol})
	unrestricted := setup(t, options{config: peersByProxyProtocol})
	for name, c := range map[string]struct {
		peer, forwarded string
		status          int
	}{
		"an outside client":                {"10.0.0.5", "192.0.2.1", 403},
		"the same through loopback":        {"127.0.0.2", "192.0.2.1", 403},
		"the same through a pod":           {"100.96.0.1", "192.0.2.1", 403},
		"the same through two proxies":     {"10.0.0.5", "192.0.2.1, 10.0.0.6", 403},
		"the same with its own header":     {"10.0.0.5", "10.0.0.7, 192.0.2.1", 403},
		"a hidden client":                  {"10.0.0.5", "unknown", 403},
		"a proxy outside the networks":     {"192.168.0.5", "10.0.0.7", 403},
		"a direct client":                  {"10.0.0.7", "", 201},
		"an inside client":                 {"10.0.0.5", "10.0.0.7:4711", 201},
		"a tenant's forward proxy":         {"198.51.100.9", "192.168.1.20", 201},
		"the same behind an unlisted one":  {"10.0.0.5", "192.168.1.20, 198.51.100.9", 201},
		"the same, which hides its client": {"198.51.100.9", "unknown", 201},
	} {
		peer, header := proxyHeader(t, 1, c.peer), "X-Forwarded-For: "+c.forwarded
		if r := w.ask(peer + w.push(aPush, header)); r.StatusCode != c.status {
			t.Errorf("%s: got %d %s, want %d", name, r.StatusCode, r.body, c.status)
		}
		unrestricted.ask(peer+unrestricted.push(aPush, header)).want(t, 201)
	}
	for headers, status := range map[string]int{
		"X-Real-IP: 192.0.2.1":                              403,
		"X-Real-IP: 192.0.2.1\r\nX-Forwarded-For: 10.0.0.7": 403,
		"X-Real-IP: 10.0.0.7\r\nX-Forwarded-For: 192.0.2.1": 403,
		"Forwarded: proto=https;For=192.0.2.1":              403,
		`Forwarded: for="[2001:db8::1]:4711"`:               403,
		`Forwarded: for=10.0.0.7;by=", for=192.0.2.1`:       403,
		"Forwarded: for=192.0.2.1, for=10.0.0.6":            403,
		"Forwarded: for=_hidden":                            403,
		"X-Real-IP: 10.0.0.7":                               201,
		`Forwarded: for="10.0.0.7:4711";by=192.0.2.1`:       201,
		"Forwarded: for=192.168.1.20, for=198.51.100.9":     201,
		"Forwarded: proto=https":                            201,
	} {
		if r := w.ask(proxyHeader(t, 1, "10.0.0.5") + w.push(aPush, headers)); r.StatusCode != status {
			t.Errorf("%q: got %d %s, want %d", headers, r.StatusCode, r.body, status)
		}
		w.ask(proxyHeader(t, 1, "198.51.100.9")+w.push(aPush, headers)).want(t, 201)
	}
	if got := w.ask(proxyHeader(t, 1, "10.0.0.5") + w.head("GET", "/claims", "X-Forwarded-For: 192.0.2.1")).body; got != "[192.0.2.1]" {
		t.Errorf("a mounted handler got the claimed addresses %s", got)
	}

	behindListed := setup(t, options{contents: restrictKey, config: func(c *Config) { c.TrustedProxies = loopback }})
	behindListed.ask(behindListed.push(aPush, "X-Forwarded-For: 192.0.2.1, 10.0.0.5")).want(t, 403)
	behindListed.ask(behindListed.push(aPush, "X-Forwarded-For: 192.168.1.20, 198.51.100.9")).want(t, 201)
	behindListed.ask(behindListed.push(aPush, "X-Real-IP: 192.0.2.1")).want(t, 403)
	behindListed.ask(behindListed.push(aPush, "X-Real-IP: 192.0.2.1", "X-Forwarded-For: 10.0.0.7")).want(t, 201)
}
