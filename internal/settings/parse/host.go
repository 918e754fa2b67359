package parse

import (
	"errors"
	"net/netip"
	"regexp"
	"strings"

	"golang.org/x/net/idna"
)

const maxHostName = 253

var (
	// The last label starts with a letter, which rules out IP addresses.
	domainPattern = regexp.MustCompile(`^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z]([a-z0-9-]{0,61}[a-z0-9])?$`)
	// Container and service names may have one label, or underscores.
	internalHostPattern = regexp.MustCompile(`^[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*$`)
	numericEnd          = regexp.MustCompile(`\.\d+$`)
)

// Domain reads a public host name and returns it in lower-case ASCII (Punycode), without a trailing dot.
func Domain(text string) (string, error) {
	if len(text) <= 1024 && !strings.ContainsAny(text, "\r\n") { // the length bounds the work of the conversion
		name, err := idna.Lookup.ToASCII(strings.TrimSpace(text))
		if name = strings.TrimSuffix(name, "."); err == nil && len(name) <= maxHostName && domainPattern.MatchString(name) {
			return name, nil
		}
	}
	return "", errors.New("want a host name such as queue.example.com, not a URL, port, wildcard or IP address")
}

// Host reads a Domain, a name in a private network such as "localhost", or an IP address. It returns the form that a
// client sends in the Host header, without the brackets of an IPv6 address.
func Host(text string) (string, error) {
	text = strings.Trim(strings.TrimSpace(text), ".")
	if name, err := Domain(text); err == nil {
		return name, nil
	}
	name := strings.ToLower(text)
	if ip, err := netip.ParseAddr(strings.Trim(name, "[]")); err == nil && ip.Zone() == "" {
		return ip.String(), nil
	}
	if len(name) <= maxHostName && internalHostPattern.MatchString(name) && !numericEnd.MatchString(name) {
		return name, nil
	}
	return "", errors.New("want a host name such as queue.example.com or an IP address, not a URL, port or wildcard")
}

// HostSuffix reads a Host whose subdomains are meant, with or without a leading "*.".
func HostSuffix(text string) (string, error) {
	name, err := Host(strings.TrimPrefix(strings.TrimSpace(text), "*."))
	if _, notIP := netip.ParseAddr(name); err != nil || notIP == nil {
		return "", errors.New("want a domain such as queues.example.com, not a URL, port or IP address")
	}
	return name, nil
}

// IsLoopback reports whether a host without a port is localhost or a loopback IP address. It does not resolve names.
func IsLoopback(host string) bool {
	addr, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || err == nil && addr.Unmap().IsLoopback()
}
