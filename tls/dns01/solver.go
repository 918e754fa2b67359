// Package dns01 solves the DNS-01 challenge of ACME. It follows a delegated _acme-challenge name, and reads records at the
// zone's own servers, where no cache can return an outdated answer.
package dns01

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/libdns/libdns"
	"github.com/mholt/acmez/v3/acme"
	"github.com/miekg/dns"

	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/tls/rfc2136"
)

const (
	maxDelegations     = 8
	propagationTimeout = 2 * time.Minute
	pollInterval       = time.Second
	cleanUpTimeout     = 30 * time.Second
)

// Provider changes a zone.
type Provider interface {
	libdns.RecordAppender
	libdns.RecordDeleter
}

// Solver is an acmez.Solver and acmez.Waiter for one challenge at a time.
type Solver struct {
	provider  Provider
	resolvers []string
	port      string // of authoritative servers

	at      location // of the TXT record
	created []libdns.Record
}

// NewSolver returns a solver that finds zones and their servers through resolvers (host:port).
func NewSolver(provider Provider, resolvers []string) *Solver {
	return &Solver{provider: provider, resolvers: resolvers, port: "53"}
}

// Present creates the TXT record where the CA will look for it: at the end of the challenge name's CNAME chain.
func (s *Solver) Present(ctx context.Context, challenge acme.Challenge) error {
	first := dns.CanonicalName(challenge.DNS01TXTRecordName())
	var refused error
	for name, hops := first, 0; hops <= maxDelegations; hops++ {
		at, err := s.locate(ctx, name)
		if err != nil {
			return errors.Join(refused, err)
		}
		// A CNAME that comes from a wildcard is no delegation: a record at the name itself takes precedence over it.
		if at.cname == "" || s.isFromWildcard(ctx, at) {
			record := libdns.TXT{Name: libdns.RelativeName(name, at.zone), Text: challenge.DNS01KeyAuthorization(), TTL: time.Minute}
			if s.created, err = s.provider.AppendRecords(ctx, at.zone, []libdns.Record{record}); err == nil {
				s.at = at
				return nil
			}
			if name != first {
				err = fmt.Errorf("%s is a CNAME for it: %w", first, err)
			}
			s.created, refused = nil, errors.Join(refused, fmt.Errorf("create the TXT record %s: %w", name, err))
			if at.cname == "" {
				return refused
			}
		}
		name = at.cname
	}
	return errors.Join(refused, fmt.Errorf("%s: the CNAME records form a loop or a chain of more than %d", first, maxDelegations))
}

// isFromWildcard reports whether a name that cannot exist beside at.name has the same CNAME.
func (s *Solver) isFromWildcard(ctx context.Context, at location) bool {
	sibling := strings.ToLower(rand.Text()[:12]) + "." + parent(at.name)
	replies, _ := ask(ctx, []string{at.answeredBy}, sibling, dns.TypeCNAME)
	return len(replies) > 0 && replies[0].cname(sibling) == at.cname
}

// primary returns the server that takes the provider's updates, if it is a name server.
func (s *Solver) primary() []string {
	if p, ok := s.provider.(*rfc2136.Provider); ok {
		return []string{p.Server}
	}
	return nil
}

// Wait returns once all servers of the zone that respond have the record. If none responds, as behind a firewall, it
// waits for one of the resolvers.
func (s *Solver) Wait(ctx context.Context, challenge acme.Challenge) error {
	ctx, cancel := context.WithTimeout(ctx, propagationTimeout)
	defer cancel()
	value := challenge.DNS01KeyAuthorization()
	hasRecord := func(r reply) bool {
		return slices.ContainsFunc(r.Answer, func(rr dns.RR) bool {
			txt, ok := rr.(*dns.TXT)
			return ok && strings.Join(txt.Txt, "") == value
		})
	}
	for missing := s.at.servers; ; {
		if !wait.Sleep(ctx, pollInterval) {
			return fmt.Errorf("the TXT record %s was created in zone %s but did not appear within %v at %s; check that the DNS provider serves this zone and that zone transfers work: %w",
				s.at.name, s.at.zone, propagationTimeout, strings.Join(missing, ", "), ctx.Err())
		}
		replies := askAuthoritative(ctx, s.at.servers, s.at.name, dns.TypeTXT)
		if len(replies) == 0 {
			if replies, _ = ask(ctx, s.resolvers, s.at.name, dns.TypeTXT); slices.ContainsFunc(replies, hasRecord) {
				return nil
			}
		}
		if len(replies) == 0 || ctx.Err() != nil {
			continue
		}
		missing = nil
		for _, r := range slices.DeleteFunc(replies, hasRecord) {
			missing = append(missing, r.server)
		}
		if len(missing) == 0 {
			return nil
		}
	}
}

// CleanUp deletes the record, even if ctx has ended.
func (s *Solver) CleanUp(ctx context.Context, _ acme.Challenge) error {
	if s.created == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanUpTimeout)
	defer cancel()
	_, err := s.provider.DeleteRecords(ctx, s.at.zone, s.created)
	s.created = nil
	return err
}
