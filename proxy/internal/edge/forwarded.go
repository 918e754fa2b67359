package edge

import (
	"bytes"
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

// ApplyForwarded replaces the address and scheme of a trusted proxy with the client's.
//
// Each proxy appends its own peer to X-Forwarded-For, so the client is the last entry that is not a trusted proxy.
// Entries before that one came from the client and are never parsed.
func (a *Acceptor) ApplyForwarded(h *fasthttp.RequestHeader, c *Client) *wire.Error {
	if !c.trusted {
		return nil
	}
	if schemes := listHeader(h, fasthttp.HeaderXForwardedProto); len(schemes) > 0 {
		c.HTTPS = strings.EqualFold(schemes[0], "https") // of the outermost proxy
	}
	for _, entry := range slices.Backward(listHeader(h, fasthttp.HeaderXForwardedFor)) {
		addr, err := netip.ParseAddr(strings.Trim(entry, "[]"))
		if err != nil {
			withPort, err := netip.ParseAddrPort(entry)
			if err != nil {
				return Malformed("X-Forwarded-For: the entry added by a trusted proxy is not an IP address")
			}
			addr = withPort.Addr()
		}
		c.Addr = addr.Unmap().WithZone("")
		c.Text = c.Addr.String()
		if !a.proxies.containsHop(c.Addr, netip.Addr{}) {
			break
		}
	}
	return nil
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
