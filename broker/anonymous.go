package broker

import (
	"net"
	"net/netip"
	"net/url"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/wire"
)

// A broker without credentials trusts everyone who can connect. That includes a browser on its network, and through the
// browser every web page. This file refuses the requests of such pages.

var (
	errCrossSite = wire.Errorf(wire.Forbidden, "a broker without credentials refuses requests from other sites' web pages")
	errHostName  = wire.Errorf(wire.Forbidden,
		"a broker without credentials answers only to localhost and IP addresses; use one of them, or configure tokens or broker.anonymous")
)

// checkAnonymous refuses a request without credentials that another site's page may have sent. It covers GET too, because a
// pop changes state.
func (b *Broker) checkAnonymous(ctx *fasthttp.RequestCtx, r *wire.Route) error {
	if b.cfg.Tenancy || b.cfg.JWT != nil || r.Access == wire.AccessPublic {
		return nil
	}
	if ctx.Conn() == nil { // the broker reads one of its own routes
		return nil
	}
	h := &ctx.Request.Header
	if isCrossSite(h) {
		return errCrossSite
	}
	// A page whose name is rebound to this machine counts as the same origin, but still sends that name.
	_, overTCP := ctx.Conn().LocalAddr().(*net.TCPAddr)
	if overTCP && !b.cfg.Anonymous && !isFixedHost(string(h.Host())) {
		return errHostName
	}
	return nil
}

// isCrossSite reports whether a browser sent the request for a page of another origin. Browsers send Sec-Fetch-Site only to
// HTTPS and loopback addresses.
func isCrossSite(h *fasthttp.RequestHeader) bool {
	if site := h.Peek("Sec-Fetch-Site"); len(site) > 0 {
		return string(site) != "same-origin" && string(site) != "none"
	}
	source := h.Peek(fasthttp.HeaderOrigin)
	if len(source) == 0 {
		source = h.Referer()
	}
	if len(source) == 0 {
		return false
	}
	u, err := url.Parse(string(source))
	return err != nil || !strings.EqualFold(u.Host, string(h.Host()))
}

// isFixedHost reports whether a Host header is one that no DNS record can point to this machine.
func isFixedHost(host string) bool {
	name := (&url.URL{Host: host}).Hostname()
	if _, err := netip.ParseAddr(name); err == nil {
		return true
	}
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	return name == "" || name == "localhost" || strings.HasSuffix(name, ".localhost")
}
