// Package dnsname compares host names and looks up their DNS records.
package dnsname

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
)

// Within reports whether name is domain or lies below it.
func Within(name, domain string) bool { return name == domain || strings.HasSuffix(name, "."+domain) }

// Resolver returns a resolver that asks the given servers (host:port) in turn, or the system's if there are none.
func Resolver(servers []string) *net.Resolver {
	if len(servers) == 0 {
		return net.DefaultResolver
	}
	var turn atomic.Uint64
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, servers[turn.Add(1)%uint64(len(servers))])
	}}
}
