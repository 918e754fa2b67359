package pg

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// TLSMode selects TLS for addresses without an sslmode.
type TLSMode string

// TLS modes. The zero value uses the address's sslmode; see tlsdefault.go for an address without one.
const (
	TLSOff      TLSMode = "off"      // unencrypted
	TLSInsecure TLSMode = "insecure" // encrypted, without verifying the server
	TLSVerify   TLSMode = "verify"   // encrypted, with a trusted certificate for the host name
)

// sslmodes maps each mode to its sslmode.
var sslmodes = map[TLSMode]string{TLSOff: "disable", TLSInsecure: "require", TLSVerify: "verify-full"}

// tlsSetup is the TLS of one Config: what to add to its address, and how to adjust the configuration that pgx parses from
// that.
type tlsSetup struct {
	mode  TLSMode
	roots *x509.CertPool // replace the system's; nil leaves that to the address
	add   string         // the sslmode to append, if the address has none

	byDefault bool // nothing names a mode, so hosts beyond this machine are verified
}

// resolveTLS combines TLS and CA with the address's parameters. They may agree; a contradiction is an error, because either
// choice could surprise the operator.
func (c Config) resolveTLS() (p tlsSetup, err error) {
	p.mode = c.TLS
	params := addressParams(c.DSN)
	if c.CA != "" {
		if p.roots, err = Roots(c.CA); err != nil {
			return p, err
		}
		switch {
		case params["sslrootcert"] != "":
			return p, errors.New("a certificate authority is given twice: as a setting, and as sslrootcert in the address")
		case p.mode == TLSOff || p.mode == TLSInsecure:
			return p, fmt.Errorf("a certificate authority is given and tls = %s, which does not look at it: want tls = %s", p.mode, TLSVerify)
		}
		p.mode = TLSVerify
	}
	if p.mode == "" {
		p.byDefault = !namesSSLMode(params)
		return p, nil
	}
	want, known := sslmodes[p.mode]
	switch have := params["sslmode"]; {
	case !known:
		return p, fmt.Errorf("tls = %s: want %s, %s or %s", p.mode, TLSOff, TLSInsecure, TLSVerify)
	case have == "":
		p.add = want
	case have != want:
		return p, fmt.Errorf("the address says sslmode=%s and the settings say tls = %s, which is sslmode=%s: want one of them", have, p.mode, want)
	}
	return p, nil
}

// address returns dsn with the sslmode it lacks. It is otherwise untouched: several hosts stay several hosts.
func (p tlsSetup) address(dsn string) string {
	switch {
	case p.add == "":
		return dsn
	case !isURL(dsn):
		return dsn + " sslmode=" + p.add
	case strings.Contains(dsn, "?"):
		return dsn + "&sslmode=" + p.add
	}
	return dsn + "?sslmode=" + p.add
}

// finish applies the mode to every host of the address. Otherwise a root.crt in the home folder or the environment would
// make pgx verify the certificate chain under sslmode=require.
func (p tlsSetup) finish(c *pgconn.Config, file *rootFile) error {
	if p.byDefault {
		verifyRemoteHosts(c)
	}
	for _, h := range attempts(c) {
		if h.TLSConfig != nil {
			// These change it in place: pgx would not present sslcert with a clone.
			p.harden(h.TLSConfig)
			file.verifyWithCurrentRoots(h.TLSConfig)
			explainNameMismatch(h.TLSConfig)
		} else if p.mode != "" && p.mode != TLSOff {
			return fmt.Errorf("tls = %s, and %s is a Unix socket, which has none: want a host name", p.mode, h.Host)
		}
	}
	return nil
}

// attempts lists the hosts in the order in which pgx tries them. Under sslmode=prefer each appears with TLS, then without.
func attempts(c *pgconn.Config) []*pgconn.FallbackConfig {
	return slices.Concat([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks)
}

// explainNameMismatch adds the remedy to pgx's refusal of a host name under sslmode=verify-ca. It also gives the error the
// type that it has under verify-full, by which Away tells a wrong certificate from an outage.
func explainNameMismatch(t *tls.Config) {
	verify := t.VerifyPeerCertificate
	if verify == nil {
		return
	}
	t.VerifyPeerCertificate = func(certificates [][]byte, chains [][]*x509.Certificate) error {
		err := verify(certificates, chains)
		if mismatch, ok := errors.AsType[x509.HostnameError](err); ok {
			return fmt.Errorf("%w; sslmode=verify-ca without sslrootcert trusts every public authority, so the host name must match: "+
				"connect to a name in the certificate, or set sslrootcert to the server's own authority", &tls.CertificateVerificationError{Err: mismatch})
		}
		return err
	}
}

func (p tlsSetup) harden(t *tls.Config) {
	switch {
	case p.mode == TLSInsecure:
		t.InsecureSkipVerify, t.VerifyPeerCertificate, t.RootCAs = true, nil, nil
	case p.roots != nil:
		t.RootCAs = p.roots
	}
}

// Roots parses CA certificates from PEM text. Truncated text or any other block, such as a key, is an error.
func Roots(text string) (*x509.CertPool, error) {
	roots := x509.NewCertPool()
	rest, n := []byte(text), 0
	for {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
		if block.Type != "CERTIFICATE" {
			return nil, fmt.Errorf("the certificate authority's PEM text holds a %s: want certificates only", strings.ToLower(block.Type))
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("certificate %d of the certificate authority's PEM text: %w", n+1, err)
		}
		roots.AddCert(cert)
		n++
	}
	if n == 0 || strings.Contains(string(rest), "-----BEGIN") {
		return nil, errors.New("the certificate authority's text is not PEM: want -----BEGIN CERTIFICATE----- and its end")
	}
	return roots, nil
}

// checkTLSFiles explains why pgx, which reads the files of an address itself, could not use one of them.
func checkTLSFiles(dsn string) error {
	params := addressParams(dsn)
	for _, key := range []string{"sslrootcert", "sslcert", "sslkey"} {
		if params[key] == "" || params[key] == "system" {
			continue
		}
		text, err := os.ReadFile(params[key])
		if err != nil {
			return fmt.Errorf("%s: %w", key, errors.Unwrap(err)) // without the path, which is part of the address
		}
		if block, _ := pem.Decode(text); block == nil {
			return fmt.Errorf("%s: want a PEM file in UTF-8 without a byte order mark", key)
		}
	}
	return nil
}

func isURL(dsn string) bool {
	return strings.HasPrefix(dsn, "postgres://") || strings.HasPrefix(dsn, "postgresql://")
}

// pair is a keyword and its value in the key=value form of an address.
var pair = regexp.MustCompile(`([^\s=]+)\s*=\s*('(?:[^'\\]|\\.)*'|(?:[^\s\\]|\\.)*)`)

// addressParams returns the parameters in an address; none if it cannot be parsed.
func addressParams(dsn string) map[string]string {
	params := map[string]string{}
	if isURL(dsn) {
		// url.Parse refuses some lists of hosts that pgx reads, such as a:5432,b.
		_, rest, _ := strings.Cut(dsn, "://")
		if i := strings.IndexAny(rest, "@/"); i >= 0 && rest[i] == '@' {
			rest = rest[i:] // the password may contain a question mark
		}
		_, query, _ := strings.Cut(rest, "?")
		all, _ := url.ParseQuery(query) // pgx reports a malformed parameter
		for key, values := range all {
			params[key] = values[len(values)-1]
		}
		return params
	}
	for _, m := range pair.FindAllStringSubmatch(dsn, -1) {
		params[m[1]] = strings.Trim(m[2], "'")
	}
	return params
}
