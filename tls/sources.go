package tls

import (
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"

	"github.com/mholt/acmez/v3"
)

// Sources selects a certificate by server name (SNI): a file that covers the name, then ACME's certificate for it. Any
// other name gets the first file's certificate, else the local authority's, else an unrecognized_name alert.
// Every field is optional. Sources is also a prometheus.Collector.
type Sources struct {
	Files []*Files
	ACME  *ACME
	Local *Local
}

// Config returns a server configuration, or nil if there is no source.
func (s *Sources) Config() *tls.Config {
	if len(s.Files) == 0 && s.ACME == nil && s.Local == nil {
		return nil
	}
	c := config(s.certificate)
	if s.ACME != nil {
		c.NextProtos = append(c.NextProtos, acmez.ACMETLS1Protocol)
	}
	return c
}

// HasFile reports whether a file covers the name, which may be a wildcard.
func (s *Sources) HasFile(name string) bool {
	return slices.ContainsFunc(s.Files, func(f *Files) bool { return match(f.current(), name) > 0 })
}

// FileCertificates returns the current leaf certificate of each file.
func (s *Sources) FileCertificates() (leaves []*x509.Certificate) {
	for _, f := range s.Files {
		leaves = append(leaves, f.current().Leaf)
	}
	return leaves
}

func (s *Sources) certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if s.ACME != nil && slices.Equal(hello.SupportedProtos, []string{acmez.ACMETLS1Protocol}) {
		return s.ACME.challengeCertificate(hello)
	}
	name := strings.ToLower(hello.ServerName)
	if cert := s.bestFile(hello, name); cert != nil {
		return cert, nil
	}
	if s.ACME != nil {
		if cert := s.ACME.certificate(name); cert != nil {
			return cert, nil
		}
	}
	switch {
	case len(s.Files) > 0:
		return s.Files[0].current(), nil
	case s.Local != nil:
		return s.Local.certificateByName(hello)
	}
	return nil, nil // crypto/tls sends the alert
}

// Reasons to prefer a file's certificate. Each outweighs all before it.
const (
	rankWildcard = 1 << iota
	rankExact
	rankUnexpired
	rankSupported // the client accepts its key type
)

func (s *Sources) bestFile(hello *tls.ClientHelloInfo, name string) (best *tls.Certificate) {
	bestRank := 0
	for _, f := range s.Files {
		cert := f.current()
		rank := match(cert, name)
		if rank == 0 {
			continue
		}
		if f.now().Before(cert.Leaf.NotAfter) {
			rank |= rankUnexpired
		}
		if len(s.Files) > 1 && hello.SupportsCertificate(cert) == nil {
			rank |= rankSupported
		}
		if rank > bestRank {
			best, bestRank = cert, rank
		}
	}
	return best
}

// match returns rankExact, rankWildcard or zero.
func match(cert *tls.Certificate, name string) (rank int) {
	wildcard := wildcardOf(name)
	for _, san := range cert.Leaf.DNSNames {
		switch {
		case strings.EqualFold(san, name):
			return rankExact
		case strings.EqualFold(san, wildcard):
			rank = rankWildcard
		}
	}
	return rank
}
