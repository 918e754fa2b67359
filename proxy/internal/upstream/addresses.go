package upstream

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/internal/network/dnscache"
)

// DNS refresh interval and timeout for dns+ endpoints.
const (
	resolveInterval = 5 * time.Second
	resolveTimeout  = 3 * time.Second
)

// dnsScheme prefixes a URL whose host resolves to one address per broker.
const dnsScheme = "dns+"

// socketScheme prefixes the path of a Unix socket.
const socketScheme = "unix:"

// Endpoint is one entry in a cell's address list.
type Endpoint struct {
	host, Port string
	expand     bool   // treat each resolved address as a separate broker
	socket     string // Unix socket path; excludes the other fields
}

// Address returns host:port or the socket path.
func (e Endpoint) Address() string {
	if e.socket != "" {
		return e.socket
	}
	return net.JoinHostPort(e.host, e.Port)
}

// ReadEOF consumes the end of a body whose announced length has been read.
func ParseEndpoints(list string) ([]Endpoint, error) {
	var out []Endpoint
	for _, s := range strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' }) {
		if path, ok := strings.CutPrefix(s, socketScheme); ok {
			if !isSocket(path) {
				return nil, fmt.Errorf("broker address %q: want an absolute socket path", s)
			}
			if e := (Endpoint{socket: path}); !slices.Contains(out, e) {
				out = append(out, e)
			}
			continue
		}
		plain, many := strings.CutPrefix(s, dnsScheme)
		u, err := url.Parse(plain)
		if err != nil {
			return nil, fmt.Errorf("broker address: %w", err)
		}
		if u.Scheme != "http" || u.Hostname() == "" || u.Path != "" && u.Path != "/" || u.RawQuery != "" || u.User != nil {
			return nil, fmt.Errorf("broker address %q: want http://host:port, dns+http://host:port or unix:/path", s)
		}
		e := Endpoint{host: u.Hostname(), Port: u.Port(), expand: many}
		if e.Port == "" {
			e.Port = "80"
		}
		if !slices.Contains(out, e) {
			out = append(out, e)
		}
	}
	if len(out) == 0 {
		return nil, errors.New("no broker address")
	}
	return out, nil
}

// isSocket reports whether address is a Unix socket path.
func isSocket(address string) bool { return strings.HasPrefix(address, "/") }

// hostOf returns the Host header for a broker address.
func hostOf(address string) string {
	if isSocket(address) {
		return "localhost"
	}
	return address
}

// lookup returns the addresses of a host.
type lookup func(ctx context.Context, host string) ([]string, error)

// resolved holds the latest DNS result for each dns+ endpoint.
type resolved map[Endpoint][]string

// addresses returns sorted, unique broker addresses. An unresolved name is returned as is; dialing it reaches one of its
// brokers.
func (r resolved) addresses(endpoints []Endpoint) []string {
	var out []string
	for _, e := range endpoints {
		found := r[e]
		if !e.expand || len(found) == 0 {
			out = append(out, e.Address())
			continue
		}
		for _, host := range found {
			out = append(out, net.JoinHostPort(host, e.Port))
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// resolve looks up every dns+ endpoint. A failed or empty lookup keeps the previous addresses, so a DNS outage does not
// remove reachable brokers. A deleted name keeps an address only while it serves: a platform may list only ready brokers,
// and the others can still spool pushes.
func (r resolved) resolve(ctx context.Context, endpoints []Endpoint, look lookup, serves func(address string) bool) (_ resolved, errs error) {
	next := resolved{}
	for _, e := range endpoints {
		if !e.expand {
			continue
		}
		next[e] = r[e]
		found, err := func() ([]string, error) {
			ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
			defer cancel()
			return look(ctx, e.host)
		}()
		if dnscache.IsNotFound(err) {
			next[e] = slices.DeleteFunc(slices.Clone(r[e]), func(host string) bool { return !serves(net.JoinHostPort(host, e.Port)) })
		}
		switch {
		case err != nil:
			errs = errors.Join(errs, err)
		case len(found) > 0:
			next[e] = found
		}
	}
	return next, errs
}
