package proxy

import (
	"bytes"
	"net"
	"strconv"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/proxy/internal/edge"
)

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

func (g *Gateway) needsRedirect(h *fasthttp.RequestHeader, ex *exchange) bool {
	return g.cfg.RedirectPort != 0 && !ex.client.HTTPS && !ex.client.Private && !bytes.HasPrefix(h.RequestURI(), []byte(acmeChallengePath))
}

// serveRedirect sends the client to the same URL over HTTPS. Status 308 preserves the method and the body.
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
	location := "https://" + strings.TrimSuffix(net.JoinHostPort(string(host), strconv.Itoa(g.cfg.RedirectPort)), ":443") + string(path)
	if len(query) > 0 {
		location += "?" + string(query)
	}
	ctx.Response.Header.Set(fasthttp.HeaderLocation, location)
	g.respondEmpty(ctx, c, fasthttp.StatusPermanentRedirect)
}
