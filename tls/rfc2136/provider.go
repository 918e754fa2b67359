// Package rfc2136 is a libdns provider that adds and deletes TXT records by DNS UPDATE (RFC 2136), signed with TSIG.
package rfc2136

import (
	"context"
	"fmt"
	"time"

	"github.com/libdns/libdns"
	"github.com/miekg/dns"
)

// Provider updates the zones of one primary name server over TCP.
type Provider struct {
	Server    string // host:port
	KeyName   string
	Algorithm string // such as hmac-sha256
	Secret    string // base64
}

// AppendRecords implements libdns.RecordAppender.
func (p *Provider) AppendRecords(ctx context.Context, zone string, records []libdns.Record) ([]libdns.Record, error) {
	return p.update(ctx, zone, records, (*dns.Msg).Insert)
}

// DeleteRecords implements libdns.RecordDeleter. Records of the same name with other values stay.
func (p *Provider) DeleteRecords(ctx context.Context, zone string, records []libdns.Record) ([]libdns.Record, error) {
	return p.update(ctx, zone, records, (*dns.Msg).Remove)
}

func (p *Provider) update(ctx context.Context, zone string, records []libdns.Record, change func(*dns.Msg, []dns.RR)) ([]libdns.Record, error) {
	zone = dns.Fqdn(zone)
	request := new(dns.Msg).SetUpdate(zone)
	for _, record := range records {
		rr := record.RR()
		if rr.Type != "TXT" {
			return nil, fmt.Errorf("record type %s is not supported: want TXT", rr.Type)
		}
		header := dns.RR_Header{Name: libdns.AbsoluteName(rr.Name, zone), Rrtype: dns.TypeTXT, Ttl: uint32(rr.TTL.Seconds())}
		change(request, []dns.RR{&dns.TXT{Hdr: header, Txt: []string{rr.Data}}})
	}
	const clockSkewSeconds = 300
	key := dns.CanonicalName(p.KeyName)
	request.SetTsig(key, dns.Fqdn(p.Algorithm), clockSkewSeconds, time.Now().Unix())
	client := dns.Client{Net: "tcp", Timeout: 20 * time.Second, TsigSecret: map[string]string{key: p.Secret}}
	response, _, err := client.ExchangeContext(ctx, request, p.Server)
	if response != nil && response.Rcode != dns.RcodeSuccess {
		err = fmt.Errorf("%s: check the TSIG key and its permissions", dns.RcodeToString[response.Rcode])
	}
	if err != nil {
		return nil, fmt.Errorf("update zone %s on %s: %w", zone, p.Server, err)
	}
	return records, nil
}
