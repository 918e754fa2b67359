package tls

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/mholt/acmez/v3/acme"
	"go.uber.org/zap"
)

// orderTimeout covers validation, DNS propagation included, and issuance.
const orderTimeout = 5 * time.Minute

// acmeClient talks to the CA through certmagic, which manages the account and solves the challenges.
type acmeClient struct {
	cache   *certmagic.Cache // required by certmagic; stays empty
	magic   *certmagic.Config
	inbound *certmagic.ACMEIssuer // HTTP-01 and TLS-ALPN-01
	dns     *certmagic.ACMEIssuer // DNS-01; nil without a provider
}

func newACMEClient(cfg ACMEConfig, storage certmagic.Storage) *acmeClient {
	c, silent := &acmeClient{}, zap.NewNop() // callers log the errors that certmagic returns
	c.cache = certmagic.NewCache(certmagic.CacheOptions{
		Logger: silent, GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return c.magic, nil },
	})
	c.magic = certmagic.New(c.cache, certmagic.Config{
		Storage: storage, Logger: silent, OCSP: certmagic.OCSPConfig{DisableStapling: true},
	})
	template := certmagic.ACMEIssuer{
		CA: cfg.CA, TestCA: cfg.CA, TrustedRoots: cfg.Roots, Email: cfg.Email, Agreed: true, Logger: silent,
		DisableHTTPChallenge: cfg.HTTPPort == 0, DisableTLSALPNChallenge: cfg.TLSPort == 0,
		// certmagic opens a listener of its own unless it finds the port taken. This keeps it off public addresses.
		ListenHost: "127.0.0.1", AltHTTPPort: cfg.HTTPPort, AltTLSALPNPort: cfg.TLSPort,
	}
	if cfg.EABKeyID != "" {
		template.ExternalAccount = &acme.EAB{KeyID: cfg.EABKeyID, MACKey: cfg.EABHMACKey}
	}
	c.inbound = certmagic.NewACMEIssuer(c.magic, template)
	c.magic.Issuers = []certmagic.Issuer{c.inbound}
	if cfg.DNS != nil {
		template.DNS01Solver = &certmagic.DNS01Solver{
			DNSManager: certmagic.DNSManager{DNSProvider: cfg.DNS, Resolvers: cfg.Resolvers, TTL: time.Minute},
		}
		c.dns = certmagic.NewACMEIssuer(c.magic, template)
	}
	return c
}

// obtain orders a certificate with a new P-256 key. It returns the chain and key, parsed and as PEM.
func (c *acmeClient) obtain(ctx context.Context, s Subject) (*tls.Certificate, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	issuer := c.inbound
	if c.dns != nil && !s.Custom {
		issuer = c.dns
	}
	if err := issuer.PreCheck(ctx, []string{s.Name}, false); err != nil {
		return nil, nil, err
	}
	request, key, err := newRequest(s.Name)
	if err != nil {
		return nil, nil, err
	}
	issued, err := issuer.Issue(ctx, request)
	if err != nil {
		return nil, nil, err
	}
	pair, err := tls.X509KeyPair(issued.Certificate, key)
	return &pair, slices.Concat(key, issued.Certificate), err
}

func newRequest(name string) (request *x509.CertificateRequest, keyPEM []byte, err error) {
	key, err := certmagic.StandardKeyGenerator{KeyType: certmagic.P256}.GenerateKey()
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{name}}, key)
	if err != nil {
		return nil, nil, err
	}
	if request, err = x509.ParseCertificateRequest(der); err != nil {
		return nil, nil, err
	}
	keyPEM, err = certmagic.PEMEncodePrivateKey(key)
	return request, keyPEM, err
}
