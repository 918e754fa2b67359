package proxy

import (
	"bytes"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"weak"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/wire"
)

// This file has what browsers need: the redirect to HTTPS, security headers and CORS.

// acmeChallengePath must stay reachable over plain HTTP: the host may have no certificate yet.
const acmeChallengePath = "/.well-known/acme-challenge/"

var (
	nosniffName, nosniffValue = []byte(fasthttp.HeaderXContentTypeOptions), []byte("nosniff")
	hstsName                  = []byte(fasthttp.HeaderStrictTransportSecurity)
)

// setBrowserHeaders adds the security and CORS headers to a finished response.
func (g *Gateway) setBrowserHeaders(ctx *fasthttp.RequestCtx, c *clientConn) {
	h := &ctx.Response.Header
	h.SetCanonical(nosniffName, nosniffValue)
	if c.ex.hsts {
		h.SetCanonical(hstsName, g.hsts)
	}
	g.cors.setCORSHeaders(h, &c.ex)
}

// wantsHSTS reports whether the response carries HSTS. Browsers apply it to all ports of a name, so on localhost it
// would break a developer's other servers.
func (g *Gateway) wantsHSTS(ex *exchange) bool {
	if !ex.client.HTTPS || g.cfg.HSTS <= 0 {
		return false
	}
	name, _, _ := bytes.Cut(ex.headers.Host, []byte{':'})
	return !edge.EqualLower(name[bytes.LastIndexByte(name, '.')+1:], "localhost")
}

// errPlainHTTP replaces a redirect for programs. One that followed it would keep sending its key unencrypted, and many
// drop the credentials or the body when they follow.
var errPlainHTTP = wire.Errorf(wire.InvalidRequest,
	"this gateway requires HTTPS: change http:// to https:// in its URL, and replace any credential that was sent unencrypted")

func (g *Gateway) needsHTTPS(h *fasthttp.RequestHeader, ex *exchange) bool {
	return g.cfg.RequireHTTPS && ex.client.Exposed(h) && !bytes.HasPrefix(h.RequestURI(), []byte(acmeChallengePath))
}

// mayRedirect reports whether a request only reads a page. Cookies do not count: ours are Secure, and others' mean nothing here.
func mayRedirect(h *fasthttp.RequestHeader, ex *exchange) bool {
	return (h.IsGet() || h.IsHead()) && len(ex.headers.Authorization) == 0
}

// redirectPort returns the public HTTPS port. A client that names a port of its own usually reaches the listeners directly.
func (g *Gateway) redirectPort(host []byte) int {
	if g.cfg.RedirectPort != 0 {
		return g.cfg.RedirectPort
	}
	if _, port, err := net.SplitHostPort(string(host)); err == nil && port != "80" && g.httpsPort != 0 {
		return g.httpsPort
	}
	return 443
}

// serveRedirect sends the client to the same URL over HTTPS.
func (g *Gateway) serveRedirect(ctx *fasthttp.RequestCtx, c *clientConn) {
	path, query, e := edge.SplitTarget(ctx.Request.Header.RequestURI(), c.ex.headers.Host)
	host, ok := edge.AppendHost(nil, c.ex.headers.Host)
	if !ok {
		e = edge.Malformed("the Host header is not a host name")
	}
	if e != nil {
		g.refuse(ctx, c, e)
		return
	}
	port := strconv.Itoa(g.redirectPort(c.ex.headers.Host))
	location := "https://" + strings.TrimSuffix(net.JoinHostPort(string(host), port), ":443") + string(path)
	if len(query) > 0 {
		location += "?" + string(query)
	}
	ctx.Response.Header.Set(fasthttp.HeaderLocation, location)
	g.respondEmpty(ctx, c, fasthttp.StatusPermanentRedirect)
}

// exposedHeaders are the response headers that a page on an allowed origin may read.
var exposedHeaders = strings.Join([]string{
	wire.HeaderRequestID, wire.HeaderRetryAfter, wire.HeaderRateLimit, wire.HeaderRateLimitPolicy, wire.HeaderDegraded,
	wire.HeaderLimitName, wire.HeaderLimitLimit, wire.HeaderLimitRemaining, wire.HeaderLimitReset, wire.HeaderLimitMode,
	fasthttp.HeaderAge, wire.HeaderWarning, wire.HeaderDegradedReason, fasthttp.HeaderLink, headerDelayed,
}, ", ")

// corsPolicy decides which browser origins may read responses. Safe for concurrent use.
type corsPolicy struct {
	cache   Cache
	origins atomic.Pointer[originIndex]
}

// originIndex holds the CORS origins of all clusters of one snapshot.
type originIndex struct {
	snapshot weak.Pointer[plans.Snapshot] // a replaced one must not stay in memory
	origins  map[string]bool
}

// allowsOrigin reports whether the request's origin may read the response. On a shared host the cluster is unknown
// until the credential is verified, and a preflight has none: until then any cluster's origin is allowed.
func (p *corsPolicy) allowsOrigin(ex *exchange) bool {
	cluster := ex.cluster
	if cluster == nil && !ex.target.shared {
		cluster = ex.target.cluster
	}
	if cluster != nil {
		return slices.Contains(cluster.CORSOrigins, ex.headers.Origin) || slices.Contains(cluster.CORSOrigins, "*")
	}
	if !ex.target.shared {
		return false
	}
	origins := p.allOrigins()
	return origins[ex.headers.Origin] || origins["*"]
}

// allOrigins returns the set of all clusters' origins. It is built once per snapshot.
func (p *corsPolicy) allOrigins() map[string]bool {
	index := p.origins.Load()
	snap := p.cache.Snapshot()
	if index != nil && index.snapshot.Value() == snap {
		return index.origins
	}
	origins := map[string]bool{}
	for _, c := range snap.Clusters() {
		for _, origin := range c.CORSOrigins {
			origins[origin] = true
		}
	}
	p.origins.Store(&originIndex{snapshot: weak.Make(snap), origins: origins})
	return origins
}

func isPreflight(h *fasthttp.RequestHeader, ex *exchange) bool {
	return ex.headers.Origin != "" && h.IsOptions() && len(h.Peek(fasthttp.HeaderAccessControlRequestMethod)) > 0
}

// servePreflight responds to a CORS preflight. An unknown cluster looks like one that does not allow the origin.
func (g *Gateway) servePreflight(ctx *fasthttp.RequestCtx, c *clientConn) {
	if !g.cors.allowsOrigin(&c.ex) {
		g.refuse(ctx, c, wire.Errorf(wire.Forbidden, "the origin is not allowed: add it to the cluster's cors_origins"))
		return
	}
	h := &ctx.Response.Header
	h.Set(fasthttp.HeaderAccessControlAllowMethods, "GET, POST, PUT, PATCH, DELETE")
	// Any header may be sent, because only known ones reach a broker.
	requested := ctx.Request.Header.Peek(fasthttp.HeaderAccessControlRequestHeaders)
	h.SetBytesV(fasthttp.HeaderAccessControlAllowHeaders, requested)
	h.Set(fasthttp.HeaderAccessControlMaxAge, "600")
	g.respondEmpty(ctx, c, fasthttp.StatusNoContent)
}

// setCORSHeaders lets an allowed origin read the response. Cookies are never allowed.
func (p *corsPolicy) setCORSHeaders(h *fasthttp.ResponseHeader, ex *exchange) {
	if ex.headers.Origin == "" || ex.mount != nil {
		return
	}
	h.Set(fasthttp.HeaderVary, fasthttp.HeaderOrigin)
	if p.allowsOrigin(ex) {
		h.Set(fasthttp.HeaderAccessControlAllowOrigin, ex.headers.Origin)
		h.Set(fasthttp.HeaderAccessControlExposeHeaders, exposedHeaders)
	}
}
