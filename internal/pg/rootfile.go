package pg

import (
	"crypto/tls"
	"crypto/x509"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/settings/textfile"
)

// rootFile is a file of CA certificates. A CA can be rotated while a process runs, so each new connection reads the file
// again, as libpq does. pgx reads it only once.
type rootFile struct {
	read func() *x509.CertPool // returns nil if the file cannot be used; nil itself if there is no file
	last atomic.Pointer[x509.CertPool]
}

func (c Config) rootFile(setup tlsSetup) *rootFile {
	switch {
	case c.CA == "":
		return &rootFile{read: func() *x509.CertPool { return rootsOfAddress(setup.address(c.DSN)) }}
	case c.CAFile != "":
		return &rootFile{read: func() *x509.CertPool { return rootsInFile(c.CAFile) }}
	}
	return &rootFile{}
}

// rootsOfAddress lets pgx find the file, whose name can also be in the service file or the environment.
func rootsOfAddress(address string) *x509.CertPool {
	c, err := pgconn.ParseConfig(address)
	if err != nil {
		return nil
	}
	for _, h := range attempts(c) {
		if h.TLSConfig != nil {
			return h.TLSConfig.RootCAs
		}
	}
	return nil
}

func rootsInFile(name string) *x509.CertPool {
	text, err := textfile.Read(name)
	if err != nil {
		return nil
	}
	roots, _ := Roots(string(text))
	return roots
}

// roots returns the file's certificates, or the last ones while it cannot be used.
func (f *rootFile) roots() *x509.CertPool {
	if current := f.read(); current != nil {
		f.last.Store(current)
	}
	return f.last.Load()
}

// verifyWithCurrentRoots replaces a host's verification by the same one with the file's current certificates.
func (f *rootFile) verifyWithCurrentRoots(t *tls.Config) {
	checksName := !t.InsecureSkipVerify
	checksChain := checksName || t.VerifyPeerCertificate != nil
	if f.read == nil || t.RootCAs == nil || !checksChain {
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
