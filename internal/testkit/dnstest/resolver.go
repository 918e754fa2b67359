package dnstest

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/miekg/dns"

	"github.com/queengate/queengate/internal/network/dnsname"
)

// Responses of a Resolver other than addresses.
const (
	ServerFailure = "SERVFAIL"
	NoSuchName    = "NXDOMAIN"
	NoResponse    = "no response"
	// HiddenFailure fails the query for IPv4 addresses and finds no IPv6 address, which Go can report as "no such host".
	HiddenFailure = "SERVFAIL for A"
)

// Resolver is a DNS server on loopback, within the test process, whose names can fail one by one.
type Resolver struct {
	responses sync.Map // by name
	count     atomic.Int64
}

// ReplaceDefaultResolver sends all DNS queries of the process to a new Resolver. Call it to initialize a package
// variable, because no lookup may be running.
func ReplaceDefaultResolver() *Resolver {
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		panic(err)
	}
	r := new(Resolver)
	go func() { panic(dns.ActivateAndServe(nil, conn, dns.HandlerFunc(r.serve))) }()
	net.DefaultResolver = dnsname.Resolver([]string{conn.LocalAddr().String()})
	return r
}

// Add returns a new name with a response, as in Set.
func (r *Resolver) Add(response string) string {
	name := fmt.Sprintf("host%d.test.", r.count.Add(1))
	r.Set(name, response)
	return name
}

// Set changes a name's response: IPv4 addresses separated by spaces, or one of the constants.
func (r *Resolver) Set(name, response string) { r.responses.Store(name, response) }

// CheckOutages requires that connect works with a name of 127.0.0.1, and still does in each kind of outage.
func (r *Resolver) CheckOutages(t testing.TB, connect func(host string) error) {
	t.Helper()
	name := r.Add(NoSuchName)
	for _, response := range []string{"127.0.0.1", ServerFailure, HiddenFailure, NoResponse} {
		r.Set(name, response)
		err := connect(name)
		for retries := 2; err != nil && retries > 0; retries-- { // a loaded machine can miss a client's own timeout
			err = connect(name)
		}
		if err != nil {
			t.Fatalf("with the DNS response %s: %v", response, err)
		}
	}
}

func (r *Resolver) serve(w dns.ResponseWriter, query *dns.Msg) {
	q, reply := query.Question[0], new(dns.Msg).SetReply(query)
	reply.Authoritative = true
	switch response, _ := r.responses.Load(q.Name); response {
	case NoResponse:
		return
	case ServerFailure:
		reply.Rcode = dns.RcodeServerFailure
	case HiddenFailure:
		if q.Qtype == dns.TypeA {
			reply.Rcode = dns.RcodeServerFailure
		}
	case NoSuchName, nil:
		reply.Rcode = dns.RcodeNameError
	default:
		for address := range strings.FieldsSeq(response.(string)) {
			if q.Qtype == dns.TypeA {
				reply.Answer = append(reply.Answer, &dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: q.Qclass}, A: net.ParseIP(address)})
			}
		}
	}
	_ = w.WriteMsg(reply) // the client repeats its query
}
