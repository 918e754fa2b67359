package proxy

import (
	"bytes"
	"net/netip"
	"slices"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/wire"
)

// trustedProxies are the networks of load balancers that may report a client's address.
type trustedProxies []netip.Prefix

func (t trustedProxies) contains(a netip.Addr) bool {
	return slices.ContainsFunc(t, func(p netip.Prefix) bool { return p.Contains(a.WithZone("")) })
}

// applyForwarded replaces the peer's address and scheme with the client's when the peer is a trusted proxy.
//
// Each proxy appends its own peer to X-Forwarded-For, so the client is the last entry that is not a trusted proxy.
// Entries before that one came from the client and are never parsed.
func (t trustedProxies) applyForwarded(h *fasthttp.RequestHeader, ex *exchange) *wire.Error {
	if !t.contains(ex.client) {
		return nil
	}
	if schemes := listHeader(h, fasthttp.HeaderXForwardedProto); len(schemes) > 0 {
		ex.https = strings.EqualFold(schemes[0], "https") // of the outermost proxy
	}
	for _, entry := range slices.Backward(listHeader(h, fasthttp.HeaderXForwardedFor)) {
		addr, err := netip.ParseAddr(strings.Trim(entry, "[]"))
		if err != nil {
			withPort, err := netip.ParseAddrPort(entry)
			if err != nil {
				return malformed("X-Forwarded-For: the entry added by a trusted proxy is not an IP address")
			}
			addr = withPort.Addr()
		}
		ex.client = addr.Unmap().WithZone("")
		ex.clientText = ex.client.String()
		if !t.contains(ex.client) {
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
