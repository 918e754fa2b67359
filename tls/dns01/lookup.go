package dns01

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
)

const (
	queryTimeout = 4 * time.Second
	maxServers   = 16 // names of a zone's servers that are looked up
)

// location says where a name is served.
type location struct {
	name, zone string
	servers    []string // of the zone, as host:port
	cname      string   // the name's target, if it has one
	answeredBy string
}

// locate finds the zone of a name and its CNAME. It asks a resolver about the name only as a last resort, because the
// resolver would cache the answer from before the record exists.
func (s *Solver) locate(ctx context.Context, name string) (location, error) {
	at, err := s.findZone(ctx, strings.TrimPrefix(name, "_acme-challenge."))
	if err != nil {
		return at, err
	}
	replies, _ := ask(ctx, at.servers, name, dns.TypeCNAME)
	if len(replies) > 0 && !replies[0].Authoritative && owner(replies[0].Ns, dns.TypeNS) == name { // a zone of its own
		at = location{zone: name, servers: s.addresses(ctx, replies[0].Ns)}
		replies, _ = ask(ctx, at.servers, name, dns.TypeCNAME)
	}
	if replies = slices.DeleteFunc(replies, notAuthoritative); len(replies) == 0 {
		replies = askAuthoritative(ctx, s.primary(), name, dns.TypeCNAME)
	}
	if len(replies) == 0 {
		if replies, err = ask(ctx, s.resolvers, name, dns.TypeCNAME); len(replies) == 0 {
			return at, fmt.Errorf("look up %s: %w", name, err)
		}
	}
	r := replies[0]
	at.name, at.cname, at.answeredBy = name, r.cname(name), r.server
	if at.cname == "" && owner(r.Ns, dns.TypeSOA) == name { // a zone of its own on the same servers
		at.zone = name
	}
	return at, nil
}

// findZone returns the closest zone that contains name, and its servers.
func (s *Solver) findZone(ctx context.Context, name string) (location, error) {
	for zone := name; zone != ""; zone = parent(zone) {
		replies, err := ask(ctx, s.resolvers, zone, dns.TypeSOA)
		if len(replies) == 0 {
			return location{}, fmt.Errorf("find the zone of %s; check acme.resolvers: %w", name, err)
		}
		for _, r := range replies {
			if owner(r.Answer, dns.TypeSOA) != zone {
				continue
			}
			if r.Authoritative && !r.RecursionAvailable { // the operator has named the zone's server as a resolver
				return location{zone: zone, servers: []string{r.server}}, nil
			}
			at := location{zone: zone}
			if ns, _ := ask(ctx, []string{r.server}, zone, dns.TypeNS); len(ns) > 0 {
				at.servers = s.addresses(ctx, ns[0].Answer)
			}
			return at, nil
		}
	}
	return location{}, fmt.Errorf("no zone contains %s; check acme.resolvers", name)
}

// addresses resolves NS records.
func (s *Solver) addresses(ctx context.Context, records []dns.RR) (servers []string) {
	var mu sync.Mutex
	var lookups sync.WaitGroup
	for _, record := range records[:min(len(records), maxServers)] {
		ns, ok := record.(*dns.NS)
		if !ok {
			continue
		}
		for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
			lookups.Go(func() {
				replies, _ := ask(ctx, s.resolvers, ns.Ns, kind)
				mu.Lock()
				defer mu.Unlock()
				for _, r := range replies {
					for _, rr := range r.Answer {
						if rr.Header().Rrtype == kind {
							servers = append(servers, net.JoinHostPort(dns.Field(rr, 1), s.port))
						}
					}
				}
			})
		}
	}
	lookups.Wait()
	slices.Sort(servers)
	return slices.Compact(servers)
}

// parent returns "" for a top-level domain.
func parent(name string) string {
	_, rest, _ := strings.Cut(name, ".")
	return rest
}

// reply is a server's answer, or its statement that the name does not exist.
type reply struct {
	*dns.Msg
	server string
}

func notAuthoritative(r reply) bool { return !r.Authoritative }

// owner returns the name of the first record of a type, or "".
func owner(section []dns.RR, kind uint16) string {
	for _, rr := range section {
		if rr.Header().Rrtype == kind {
			return dns.CanonicalName(rr.Header().Name)
		}
	}
	return ""
}

func (r reply) cname(name string) string {
	for _, rr := range r.Answer {
		if c, ok := rr.(*dns.CNAME); ok && strings.EqualFold(c.Hdr.Name, name) {
			return dns.CanonicalName(c.Target)
		}
	}
	return ""
}

func askAuthoritative(ctx context.Context, servers []string, name string, kind uint16) []reply {
	replies, _ := ask(ctx, servers, name, kind)
	return slices.DeleteFunc(replies, notAuthoritative)
}

// ask queries all servers at once. It returns the replies in the servers' order, and the errors of those that gave none.
func ask(ctx context.Context, servers []string, name string, kind uint16) ([]reply, error) {
	replies, errs := make([]reply, len(servers)), make([]error, len(servers))
	var queries sync.WaitGroup
	for i, server := range servers {
		queries.Go(func() {
			query := new(dns.Msg).SetQuestion(name, kind).SetEdns0(1232, false)
			msg, _, err := (&dns.Client{Timeout: queryTimeout}).ExchangeContext(ctx, query, server)
			if err != nil || msg.Truncated {
				msg, _, err = (&dns.Client{Net: "tcp", Timeout: queryTimeout}).ExchangeContext(ctx, query, server)
			}
			switch {
			case err != nil:
				errs[i] = err
			case msg.Rcode != dns.RcodeSuccess && msg.Rcode != dns.RcodeNameError:
				errs[i] = fmt.Errorf("%s answered %s", server, dns.RcodeToString[msg.Rcode])
			default:
				replies[i] = reply{msg, server}
			}
		})
	}
	queries.Wait()
	return slices.DeleteFunc(replies, func(r reply) bool { return r.Msg == nil }), errors.Join(errs...)
}
