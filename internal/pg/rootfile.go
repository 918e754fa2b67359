package pg

import (
	"crypto/tls"
	"crypto/x509"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"
)

// rootFile is the CA file of an address. pgx reads it once, but a CA can be rotated while a process runs, so each new
// connection reads it again, as libpq does.
type rootFile struct {
	address string
	last    atomic.Pointer[x509.CertPool]
}

// roots returns the file's certificates, or the last ones while it cannot be read.
func (f *rootFile) roots() *x509.CertPool {
	// pgx also looks for the file's name in the service file, the environment and the home folder.
	if c, err := pgconn.ParseConfig(f.address); err == nil {
		for _, h := range attempts(c) {
			if h.TLSConfig != nil && h.TLSConfig.RootCAs != nil {
				f.last.Store(h.TLSConfig.RootCAs)
			}
		}
	}
	return f.last.Load()
}

// verifyWithCurrentRoots replaces a host's verification by the same one with the file's current certificates.
func (f *rootFile) verifyWithCurrentRoots(t *tls.Config) {
	checksName := !t.InsecureSkipVerify
	checksChain := checksName || t.VerifyPeerCertificate != nil
	if t.RootCAs == nil || !checksChain {
		return
	}
	name := ""
	if checksName {
		name = t.ServerName
	}
	f.last.Store(t.RootCAs)
	t.InsecureSkipVerify, t.VerifyPeerCertificate = true, nil // crypto/tls has no other way to change the roots
	t.VerifyConnection = func(state tls.ConnectionState) error {
		chain := state.PeerCertificates
		options := x509.VerifyOptions{DNSName: name, Roots: f.roots(), Intermediates: x509.NewCertPool()}
		for _, intermediate := range chain[1:] {
			options.Intermediates.AddCert(intermediate)
		}
		if _, err := chain[0].Verify(options); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
		}
		return nil
	}
}
