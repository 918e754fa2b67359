package tls

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"
	"go.uber.org/zap"

	"github.com/queengate/queengate/tls/certstore"
	"github.com/queengate/queengate/tls/dns01"
)

const (
	// orderTimeout covers validation, DNS propagation included, and issuance.
	orderTimeout     = 5 * time.Minute
	caRequestTimeout = 30 * time.Second
)

// acmeClient places orders with acmez. certmagic answers the CA's challenges and reads renewal information.
type acmeClient struct {
	cfg        ACMEConfig
	store      *certstore.Store
	transport  *http.Transport
	preferALPN atomic.Bool // TLS-ALPN-01 succeeded more recently than HTTP-01

	cache   *certmagic.Cache // required by certmagic; stays empty
	magic   *certmagic.Config
	inbound *certmagic.ACMEIssuer
}

func newACMEClient(cfg ACMEConfig, store *certstore.Store) *acmeClient {
	c, silent := &acmeClient{cfg: cfg, store: store}, zap.NewNop() // callers log the errors that certmagic returns
	c.transport = &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: cfg.Roots}, IdleConnTimeout: time.Minute, ForceAttemptHTTP2: true,
	}
	c.cache = certmagic.NewCache(certmagic.CacheOptions{
		Logger: silent, GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return c.magic, nil },
	})
	c.magic = certmagic.New(c.cache, certmagic.Config{
		Storage: store, Logger: silent, OCSP: certmagic.OCSPConfig{DisableStapling: true},
	})
	c.inbound = certmagic.NewACMEIssuer(c.magic, certmagic.ACMEIssuer{
		CA: cfg.CA, TrustedRoots: cfg.Roots, Email: cfg.Email, Logger: silent, DisableHTTPChallenge: cfg.HTTPPort == 0,
	})
	c.magic.Issuers = []certmagic.Issuer{c.inbound}
	return c
}

// obtain orders a certificate with a new P-256 key. It returns the chain and key, parsed and as PEM. If the CA asks for
// a wait, that is stored for all gateways.
func (c *acmeClient) obtain(ctx context.Context, m *managed) (*tls.Certificate, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	if err := c.inbound.PreCheck(ctx, []string{m.Name}, false); err != nil {
		return nil, nil, err
	}
	request, key, err := newRequest(m.Name)
	if err != nil {
		return nil, nil, err
	}
	transport := &retryAfterTransport{next: c.transport}
	client := &acme.Client{Directory: c.cfg.CA, UserAgent: "queengate", HTTPClient: &http.Client{Transport: transport, Timeout: caRequestTimeout}}
	chain, err := c.tryChallenges(ctx, client, m, request)
	if err != nil {
		if wait := transport.wait(err); wait > 0 {
			if limitsAccount(err) {
				err = errors.Join(err, c.store.SaveRetryAfter(context.WithoutCancel(ctx), c.cfg.CA, "", wait))
			}
			err = errors.Join(err, c.store.SaveRetryAfter(context.WithoutCancel(ctx), c.cfg.CA, m.Name, wait))
		}
		return nil, nil, err
	}
	pair, err := tls.X509KeyPair(chain, key)
	return &pair, slices.Concat(key, chain), err
}

// challengeTypes lists the types to try, in order. Retries alternate, since the limit may leave room for only one.
func (c *acmeClient) challengeTypes(m *managed) (types []string) {
	if c.cfg.DNS != nil && !m.Custom {
		return []string{acme.ChallengeTypeDNS01}
	}
	if c.cfg.HTTPPort != 0 {
		types = append(types, acme.ChallengeTypeHTTP01)
	}
	if c.cfg.TLSPort != 0 {
		types = append(types, acme.ChallengeTypeTLSALPN01)
	}
	if c.preferALPN.Load() != (m.Failures%2 == 1) {
		slices.Reverse(types)
	}
	return types
}

// tryChallenges places one order per challenge type until one succeeds, within the limit of failed validations.
func (c *acmeClient) tryChallenges(ctx context.Context, client *acme.Client, m *managed, request *x509.CertificateRequest) ([]byte, error) {
	var failure error
	for _, kind := range c.challengeTypes(m) {
		began, err := c.store.BeginValidation(ctx, c.cfg.CA, m.Name)
		if err != nil {
			return nil, errors.Join(failure, err)
		}
		s := &solver{Solver: storedChallenge{c}}
		if kind == acme.ChallengeTypeDNS01 {
			s.Solver = dns01.NewSolver(c.cfg.DNS, certmagic.RecursiveNameservers(c.cfg.Resolvers))
		}
		chain, err := c.placeOrder(ctx, &acmez.Client{Client: client, ChallengeSolvers: map[string]acmez.Solver{kind: s}}, s, m, request)
		// If this fails, the validation stays counted as failed, which errs on the safe side.
		_ = c.store.EndValidation(context.WithoutCancel(ctx), c.cfg.CA, m.Name, began, err != nil && s.started)
		if err == nil {
			if s.started && kind != acme.ChallengeTypeDNS01 {
				c.preferALPN.Store(kind == acme.ChallengeTypeTLSALPN01)
			}
			return chain, nil
		}
		if failure = errors.Join(err, failure); !otherChallengeMayPass(err, s) {
			break
		}
	}
	return nil, cmp.Or(failure, errors.New("no challenge type is enabled"))
}

func otherChallengeMayPass(err error, s *solver) bool {
	switch problemType(err) {
	case acme.ProblemTypeConnection, acme.ProblemTypeUnauthorized, acme.ProblemTypeTLS, acme.ProblemTypeIncorrectResponse:
		return s.started
	}
	return strings.Contains(err.Error(), "no solvers available") // the CA does not offer this type; acmez has no error value for it
}

func problemType(err error) string {
	problem, _ := errors.AsType[acme.Problem](err)
	return problem.Type
}

// placeOrder returns the certificate chain. A renewal names the certificate that it replaces (RFC 9773).
func (c *acmeClient) placeOrder(ctx context.Context, client *acmez.Client, s *solver, m *managed, request *x509.CertificateRequest) ([]byte, error) {
	directory, err := client.GetDirectory(ctx)
	if err != nil {
		return nil, err
	}
	account, err := c.account(ctx, client.Client, "")
	if err != nil {
		return nil, err
	}
	order, err := acmez.OrderParametersFromCSR(account, request)
	if err != nil {
		return nil, err
	}
	if m.renews(c.cfg.CA) && directory.RenewalInfo != "" && len(m.cert.Leaf.AuthorityKeyId) > 0 {
		order.Replaces = m.cert.Leaf
	}
	chains, err := client.ObtainCertificate(ctx, order)
	switch problem := problemType(err); {
	case problem == "" || problem == acme.ProblemTypeRateLimited || s.started:
	case problem == acme.ProblemTypeAccountDoesNotExist: // the CA was reset
		if order.Account, err = c.account(ctx, client.Client, account.Location); err != nil {
			return nil, err
		}
		fallthrough
	case order.Replaces != nil: // the certificate may be from another account or CA; CAs report that in different ways
		order.Replaces = nil
		chains, err = client.ObtainCertificate(ctx, order)
	}
	if err != nil || len(chains) == 0 {
		return nil, cmp.Or(err, errors.New("the CA returned no certificate"))
	}
	return chains[0].ChainPEM, nil
}

// solver notes whether the CA was asked to validate a challenge, which acmez does right after Wait.
type solver struct {
	acmez.Solver
	started bool
}

func (s *solver) Wait(ctx context.Context, challenge acme.Challenge) error {
	if waiter, ok := s.Solver.(acmez.Waiter); ok {
		if err := waiter.Wait(ctx, challenge); err != nil {
			return err
		}
	}
	s.started = true
	return nil
}

// storedChallenge solves HTTP-01 and TLS-ALPN-01 by storing the challenge where every gateway looks for it.
type storedChallenge struct{ *acmeClient }

func (s storedChallenge) key(challenge acme.Challenge) string {
	return s.storageKey("challenge_tokens", challenge.Identifier.Value) + ".json"
}

func (s storedChallenge) Present(ctx context.Context, challenge acme.Challenge) error {
	text, err := json.Marshal(challenge)
	if err != nil {
		return err
	}
	return s.store.Store(ctx, s.key(challenge), text)
}

func (s storedChallenge) CleanUp(ctx context.Context, challenge acme.Challenge) error {
	return s.store.Delete(context.WithoutCancel(ctx), s.key(challenge))
}

func newKey() (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

func newRequest(name string) (request *x509.CertificateRequest, keyPEM []byte, err error) {
	key, err := newKey()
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
