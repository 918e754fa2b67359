// Package dnsname validates the host names that certificates are ordered for, and looks up their ownership records.
package dnsname

import (
	"context"
	"errors"
	"net"
	"regexp"
	"strings"
	"sync/atomic"

	"golang.org/x/net/idna"
)

// The last label starts with a letter, which rules out IP addresses.
var hostName = regexp.MustCompile(`^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z]([a-z0-9-]{0,61}[a-z0-9])?$`)

// Parse returns a host name in lower-case ASCII (Punycode), without a trailing dot.
func Parse(text string) (string, error) {
	if len(text) <= 1024 { // bounds the work of the conversion
		name, err := idna.Lookup.ToASCII(text)
		if name = strings.TrimSuffix(name, "."); err == nil && len(name) <= 253 && hostName.MatchString(name) {
			return name, nil
		}
	}
	return "", errors.New("want a host name such as queue.example.com, not a URL, port, wildcard or IP address")
}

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
