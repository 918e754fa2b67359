package config

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/proxy"
)

// Edge holds the settings of a gateway that faces the internet.
type Edge struct {
	TrustedProxies  []string
	ProxyProtocol   bool
	MaxHeadBytes    int
	MaxAddressConns int
	MaxClusterConns int
	MaxAuthFailures int
	HSTS            time.Duration
	Redirect        conf.Switch
	RedirectPort    int
}

const year = 365 * 24 * time.Hour

var defaultEdge = Edge{
	MaxHeadBytes: 16 << 10, MaxAddressConns: 2000, MaxClusterConns: 5000, MaxAuthFailures: 120, HSTS: year, Redirect: conf.Auto,
}

func (c *Edge) declare(s *conf.Set) {
	s.Section("gateway", "Gateway: public edge. See docs/operations/edge.md.", "up", "gateway")
	s.List(&c.TrustedProxies, "trusted_proxies", "Addresses or CIDR networks of load balancers that may report the client's address, by X-Forwarded-For or the PROXY protocol.")
	s.Bool(&c.ProxyProtocol, "proxy_protocol", "Require a PROXY protocol header, version 1 or 2, on connections from gateway.trusted_proxies.")
	conf.Int(s, &c.MaxHeadBytes, "max_head_bytes", "Largest request line and headers together; also the read buffer of each connection.", 8<<10, 1<<20)
	conf.Int(s, &c.MaxAddressConns, "max_address_conns", "Maximum open connections per client address (IPv6: per /64). Loopback and trusted proxies are exempt.", 1, 1_000_000)
	conf.Int(s, &c.MaxClusterConns, "max_cluster_conns", "Maximum open connections per cluster.", 1, 1_000_000)
	conf.Int(s, &c.MaxAuthFailures, "max_auth_failures", "Invalid credentials per minute and client address before further ones are delayed and, for keys, answered with 429; 0 turns this off. Valid credentials always pass.", 0, 1_000_000)
	s.Duration(&c.HSTS, "hsts", "max-age of the Strict-Transport-Security header on HTTPS responses; 0 omits the header.", 0, 2*year)
	s.Switch(&c.Redirect, "https_redirect", "Require HTTPS from other machines: redirect plain requests for pages, and refuse the rest. "+
		"With auto, a configured certificate or ACME turns this on.")
	conf.Int(s, &c.RedirectPort, "https_redirect_port", "Public HTTPS port that gateway.https_redirect points to. "+
		"With 0 it is 443, or the port of https for a request that names a port other than 80.", 0, 65535)
	s.Check(func() error { return c.apply(new(proxy.Config)) })
}

// apply validates the settings and copies them to a gateway's configuration.
func (c *Edge) apply(to *proxy.Config) error {
	if c.ProxyProtocol && len(c.TrustedProxies) == 0 {
		return errors.New("gateway.proxy_protocol is on: list the load balancers in gateway.trusted_proxies")
	}
	var err error
	if to.TrustedProxies, err = c.TrustedNetworks(); err != nil {
		return err
	}
	to.ProxyProtocol, to.MaxAuthFailures, to.HSTS = c.ProxyProtocol, c.MaxAuthFailures, c.HSTS
	to.MaxAddressConns, to.MaxClusterConns, to.MaxHeadBytes = c.MaxAddressConns, c.MaxClusterConns, c.MaxHeadBytes
	to.RedirectPort = c.RedirectPort
	return nil
}

// TrustedNetworks parses gateway.trusted_proxies.
func (c *Edge) TrustedNetworks() (networks []netip.Prefix, err error) {
	for _, text := range c.TrustedProxies {
		network, err := netip.ParsePrefix(text)
		if addr, addrErr := netip.ParseAddr(text); addrErr == nil {
			network, err = addr.Prefix(addr.BitLen())
		}
		if err != nil || network.Addr().Is4In6() {
			return nil, fmt.Errorf("gateway.trusted_proxies = %q: want an IP address or a network such as 10.0.0.0/8", text)
		}
		networks = append(networks, network)
	}
	return networks, nil
}
