//go:build system

package dns01

import (
	"context"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/libdns/libdns"
	"github.com/mholt/acmez/v3/acme"
	"github.com/miekg/dns"

	"github.com/queengate/queengate/internal/testkit/dnstest"
)

// serve runs a name server and returns its address.
func serve(t *testing.T, addr string, answer func(*dns.Msg) *dns.Msg) string {
	conn, err := net.ListenPacket("udp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	handler := dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		if reply := answer(query); reply != nil {
			_ = w.WriteMsg(reply)
		}
	})
	go func() { _ = dns.ActivateAndServe(nil, conn, handler) }() // it fails when conn is closed
	return conn.LocalAddr().String()
}

// cachingResolver forwards to Knot, and keeps every answer and every CNAME for ever.
func cachingResolver(t *testing.T, knot string) string {
	var cache sync.Map
	return serve(t, "127.0.0.1:0", func(query *dns.Msg) *dns.Msg {
		question := query.Question[0]
		cached, ok := cache.Load(question.Name)
		if !ok {
			cached, ok = cache.Load(question)
		}
		if !ok {
			fresh, err := dns.Exchange(query, knot)
			if err != nil {
				return nil
			}
			fresh.Authoritative, fresh.RecursionAvailable = false, true
			if cached, _ = cache.LoadOrStore(question, fresh); (reply{Msg: fresh}).cname(question.Name) != "" {
				cache.Store(question.Name, fresh)
			}
		}
		msg := cached.(*dns.Msg).Copy()
		msg.Id, msg.Question = query.Id, query.Question
		return msg
	})
}

func challengeFor(name string) acme.Challenge {
	return acme.Challenge{Identifier: acme.Identifier{Type: "dns", Value: name}, KeyAuthorization: "token.thumbprint"}
}

// hostedProvider hides the primary server, as a provider with an HTTP API does.
type hostedProvider struct{ Provider }

func TestTheRecordIsCreatedWhereTheCALooks(t *testing.T) {
	t.Parallel()
	knot := dnstest.New(t)
	knot.Set(t,
		"_acme-challenge.delegated.example. CNAME one.acme.example.",
		"_acme-challenge.chain.example. CNAME Hop.acme.example.", "hop.acme.example. CNAME two.acme.example.",
		"*.wild.example. 300 CNAME shop.example.",
		"*.both.example. 300 CNAME shop.example.", "_acme-challenge.both.example. CNAME three.acme.example.",
	)
	_, knotPort, _ := net.SplitHostPort(knot.Server)
	// The zone's NS record leads to this server if its port is used: it refuses every query, like a firewall.
	_, refusingPort, _ := net.SplitHostPort(serve(t, "127.0.0.1:0", func(q *dns.Msg) *dns.Msg { return new(dns.Msg).SetRcode(q, dns.RcodeRefused) }))
	for name, want := range map[string]string{
		"plain": "_acme-challenge.plain", "delegated": "one.acme", "chain": "two.acme", "wild": "_acme-challenge.wild", "both": "three.acme",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			challenge, ctx := challengeFor(name+".example"), t.Context()
			published := func(server string) bool {
				replies, _ := ask(ctx, []string{server}, want+".example.", dns.TypeTXT)
				return len(replies) == 1 && strings.Contains(replies[0].String(), challenge.DNS01KeyAuthorization())
			}
			for _, s := range []*Solver{
				{provider: hostedProvider{&knot.Provider}, resolvers: []string{cachingResolver(t, knot.Server)}, port: knotPort},
				{provider: &knot.Provider, resolvers: []string{cachingResolver(t, knot.Server)}, port: refusingPort},
			} {
				if err := s.Present(ctx, challenge); err != nil {
					t.Fatal(err)
				}
				if err := s.Wait(ctx, challenge); err != nil || !published(s.resolvers[0]) {
					t.Fatalf("the resolver does not return the record at %s: %v", want, err)
				}
				if err := s.CleanUp(ctx, challenge); err != nil || published(knot.Server) {
					t.Fatalf("the record is left: %v", err)
				}
			}
		})
	}
}

// zoneRecorder accepts every update.
type zoneRecorder struct {
	Provider
	zone, name string
}

func (r *zoneRecorder) AppendRecords(_ context.Context, zone string, records []libdns.Record) ([]libdns.Record, error) {
	r.zone, r.name = zone, records[0].RR().Name
	return records, nil
}

func TestDelegationToAnotherZone(t *testing.T) {
	t.Parallel()
	knot := dnstest.New(t)
	knot.Set(t, "_acme-challenge.away.example. CNAME away.acme.test.", "_acme-challenge.child.example. NS ns.example.")
	other := serve(t, "127.0.0.1:0", func(query *dns.Msg) *dns.Msg {
		name, msg := query.Question[0].Name, new(dns.Msg).SetReply(query)
		if !dns.IsSubDomain("acme.test.", name) {
			return msg.SetRcode(query, dns.RcodeRefused)
		}
		if soa, _ := dns.NewRR("acme.test. SOA ns. hostmaster. 1 1 1 1 1"); name == "acme.test." {
			msg.Answer = []dns.RR{soa}
		}
		msg.Authoritative = true
		return msg
	})
	_, port, _ := net.SplitHostPort(knot.Server)
	for name, want := range map[string]zoneRecorder{
		"away.example":  {zone: "acme.test.", name: "away"},
		"child.example": {zone: "_acme-challenge.child.example.", name: "@"},
	} {
		var got zoneRecorder
		s := &Solver{provider: &got, resolvers: []string{knot.Server, other}, port: port}
		if err := s.Present(t.Context(), challengeFor(name)); err != nil || got != want {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, want)
		}
	}
}

func TestFailuresNameTheirCause(t *testing.T) {
	t.Parallel()
	knot := dnstest.New(t)
	knot.Set(t, "_acme-challenge.loop.example. CNAME _acme-challenge.loop.example.", "_acme-challenge.denied.example. CNAME one.acme.example.")
	wrongKey := knot.Provider
	wrongKey.KeyName = "other"
	for name, want := range map[string]string{
		"loop.example":   "the CNAME records form a loop",
		"denied.example": "create the TXT record one.acme.example.: _acme-challenge.denied.example. is a CNAME for it",
	} {
		if err := NewSolver(&wrongKey, []string{knot.Server}).Present(t.Context(), challengeFor(name)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}

	s, challenge := NewSolver(&zoneRecorder{}, []string{knot.Server}), challengeFor("lost.example")
	if err := s.Present(t.Context(), challenge); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*pollInterval)
	defer cancel()
	if err := s.Wait(ctx, challenge); err == nil || !strings.Contains(err.Error(), "did not appear within 2m0s at "+knot.Server) {
		t.Errorf("a record that is never published: %v", err)
	}
}
