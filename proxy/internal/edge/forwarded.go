package edge

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/wire"
)

// Client identifies the sender of a connection or a request.
type Client struct {
	Addr    netip.Addr
	Text    string // Addr, for the log
	HTTPS   bool   // it uses TLS, to the gateway or to a trusted proxy
	Private bool   // it came through a private listener
	trusted bool   // the connection's peer is a trusted proxy

	// Claimed holds the addresses for which Addr, a proxy on a private network that is not trusted, says it forwards. They
	// may only restrict the request. An entry that is no IP address is the zero value.
	Claimed []netip.Addr
}

// trustedProxies are the networks of load balancers that may report a client's address.
type trustedProxies []netip.Prefix

func (t trustedProxies) contains(a netip.Addr) bool {
	return slices.ContainsFunc(t, func(p netip.Prefix) bool { return p.Contains(a.WithZone("")) })
}

// coversInternet reports whether a network is too large to be a list of proxies: 0.0.0.0/0, its halves, or 2000::/3.
func coversInternet(p netip.Prefix) bool { return p.Bits() <= 3 }

// containsHop reports whether an address that a header names is a further proxy. A network that covers the internet trusts
// only the direct peer, or every client would pass for a proxy. For a PROXY protocol header, sender is the load balancer:
// its clients do not inherit its trust by sharing its network.
func (t trustedProxies) containsHop(a, sender netip.Addr) bool {
	return slices.ContainsFunc(t, func(p netip.Prefix) bool {
		return p.Contains(a) && !coversInternet(p) && !p.Contains(sender.WithZone(""))
	})
}

func (t trustedProxies) warnIfUnrestricted(log *slog.Logger) {
	if i := slices.IndexFunc(t, coversInternet); i >= 0 {
		log.Warn("gateway.trusted_proxies trusts the whole internet: a client that reaches the gateway directly can forge its address; list only the load balancers",
			"network", t[i].String())
	}
}

// inspect reports whether the peer of c is a trusted proxy and whether it connected with TLS. After a PROXY protocol
// header, the peer is the client that the header names.
func (t trustedProxies) inspect(c net.Conn) (trusted, https bool) {
	_, https = c.(*tls.Conn)
	if p := findProxied(c); p != nil && p.client != nil {
		return t.containsHop(addressOf(c), addressOf(p.Conn)), https || p.https
	}
	return t.contains(addressOf(c)), https
}

// ApplyForwarded replaces the address and scheme of a trusted proxy with the client's, and sets c.Claimed.
//
// Each proxy appends its own peer to X-Forwarded-For, so the client is the last entry that is not a trusted proxy.
// Entries before that one came from the client.
func (a *Acceptor) ApplyForwarded(h *fasthttp.RequestHeader, c *Client) *wire.Error {
	if !c.trusted && !isInternal(c.Addr) {
		return nil
	}
	if scheme := forwardedScheme(h, a.proxies); c.trusted && scheme != "" {
		c.HTTPS = scheme == "https"
	}
	hops := listHeader(h, fasthttp.HeaderXForwardedFor)
	if !c.trusted || len(hops) == 0 {
		// A proxy passes on the headers that it does not write itself, so none of the three may override another.
		c.claim(listHeader(h, headerRealIP))
		c.claim(forwardedHops(h))
	}
	for trusted := c.trusted; trusted && len(hops) > 0; hops = hops[:len(hops)-1] {
		addr := parseHop(hops[len(hops)-1])
		if !addr.IsValid() {
			return Malformed("X-Forwarded-For: the entry added by a trusted proxy is not an IP address")
		}
		c.Addr, c.Text = addr, addr.String()
		trusted = a.proxies.containsHop(addr, netip.Addr{})
	}
	c.claim(hops)
	return nil
}

const headerRealIP = "X-Real-IP"

// isForwardingHeader reports whether ApplyForwarded reads a header.
func isForwardingHeader(name []byte) bool {
	return EqualLower(name, "x-forwarded-for") || EqualLower(name, "x-forwarded-proto") || EqualLower(name, "x-real-ip") ||
		EqualLower(name, "forwarded")
}

// claim adds to c.Claimed the hops before c.Addr, from the last one back. It stops at a public address: a proxy there is the
// tenant's own, and counts as the client.
func (c *Client) claim(hops []string) {
	last := c.Addr
	for _, hop := range slices.Backward(hops) {
		if !isInternal(last) {
			return
		}
		last = parseHop(hop)
		c.Claimed = append(c.Claimed, last)
	}
}

// forwardedHops returns the values of the "for" parameters in Forwarded (RFC 7239). It also splits inside quotes, so that a
// client's open quote cannot hide the element that a proxy appends.
func forwardedHops(h *fasthttp.RequestHeader) (hops []string) {
	for _, element := range listHeader(h, fasthttp.HeaderForwarded) {
		hops = append(hops, parameters(element, "for")...)
	}
	return hops
}

// parameters returns the values of a parameter in one element of Forwarded.
func parameters(element, name string) (values []string) {
	for pair := range strings.SplitSeq(element, ";") {
		key, value, _ := strings.Cut(strings.TrimSpace(pair), "=")
		if strings.EqualFold(key, name) {
			values = append(values, strings.Trim(value, `"`))
		}
	}
	return values
}

// parseHop returns the address of a hop that a header names, or the zero value.
func parseHop(entry string) netip.Addr {
	addr, err := netip.ParseAddr(strings.Trim(entry, "[]"))
	if err != nil {
		withPort, _ := netip.ParseAddrPort(entry)
		addr = withPort.Addr()
	}
	return addr.Unmap().WithZone("")
}

// sharedAddressSpace (RFC 6598) holds the pods of many Kubernetes clusters.
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// isInternal reports whether an address belongs to this machine or a private network, where the operator's proxies are.
func isInternal(a netip.Addr) bool {
	return a.IsLoopback() || a.IsPrivate() || a.IsLinkLocalUnicast() || sharedAddressSpace.Contains(a)
}

// forwardedScheme returns the scheme that the outermost proxy reports, in lower case, or "". X-Forwarded-Proto comes first. Proxies
// append to Forwarded, so there it is in the last element that is not about a further one of proxies. That header may be a client's own,
// or describe a hop behind a TLS terminator, so it counts only if it says https.
func forwardedScheme(h *fasthttp.RequestHeader, proxies trustedProxies) string {
	schemes := listHeader(h, fasthttp.HeaderXForwardedProto)
	if len(schemes) > 0 {
		return strings.ToLower(schemes[0])
	}
	var scheme string
	for _, element := range slices.Backward(listHeader(h, fasthttp.HeaderForwarded)) {
		scheme = cmp.Or(cmp.Or(parameters(element, "proto")...), scheme)
		peer := parseHop(cmp.Or(parameters(element, "for")...))
		if !proxies.containsHop(peer, netip.Addr{}) {
			break
		}
	}
	if strings.EqualFold(scheme, "https") {
		return "https"
	}
	return ""
}

// Exposed reports whether a request crossed a network without TLS. It believes an internal proxy about the scheme even
// if the proxy is not trusted: a client that lies exposes only its own credentials.
func (c *Client) Exposed(h *fasthttp.RequestHeader) bool {
	if c.HTTPS || c.Private {
		return false
	}
	if !isInternal(c.Addr) {
		return true
	}
	switch forwardedScheme(h, nil) {
	case "https":
		return false
	case "http":
		if slices.ContainsFunc(c.Claimed, func(a netip.Addr) bool { return !a.IsLoopback() }) {
			return true
		}
	}
	return !c.Addr.IsLoopback()
}

// listHeader returns the comma-separated entries of all lines of a header.
func listHeader(h *fasthttp.RequestHeader, name string) (entries []string) {
	for _, line := range h.PeekAll(name) {
		for entry := range bytes.SplitSeq(line, []byte{','}) {
			if entry = trimBlanks(entry); len(entry) > 0 {
				entries = append(entries, string(entry))
			}
		}
	}
	return entries
}
