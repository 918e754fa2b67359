// Package login authenticates people: passwords, TOTP, single sign-on, sign-up, invitations and password resets.
//
// Applications should not use this package; it is part of the gateway.
//
// Sessions, links and throttling are kept in the control database, so any gateway can serve any request. The session
// cookie authenticates /auth and the control APIs. For the queue routes it is exchanged for a short-lived bearer token,
// which package auth verifies without the database.
package login

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/controlplane/mail"
	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/internal/credentials/keyring"
	"github.com/queengate/queengate/proxy/auth"
)

// DefaultSessionTTL is how long a login lasts unless configured otherwise.
const DefaultSessionTTL = 24 * time.Hour

// Config holds the settings. The zero value offers password logins only.
type Config struct {
	PublicURL   string   // the gateway's origin as browsers see it; required for OIDC and SMTP
	SharedHosts []string // hosts that may appear in a link when PublicURL is empty
	SessionTTL  time.Duration
	SignUpPlans []string // codes of the plans that new tenants can choose; empty turns sign-up off
	PaymentURL  string   // the operator's payment page; with one, a priced plan needs a tenant with an external id
	SupportURL  string   // where tenants reach the operator; may be a mailto: URL
	TermsURL    string   // the terms of service that sign-up shows
	OIDC        OIDC
	SMTP        SMTP
}

// Validate returns all problems of the settings, joined.
func (c Config) Validate() error {
	var err error
	if c.PublicURL != "" {
		u, bad := url.Parse(c.PublicURL)
		if bad != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" ||
			u.Scheme+"://"+u.Host != strings.TrimSuffix(c.PublicURL, "/") {
			err = errors.New("login.public_url: want an address without a path, such as https://queues.example.com")
		}
	} else if c.OIDC.Issuer != "" || c.SMTP.Addr != "" {
		err = errors.New("login.public_url is required with oidc.issuer or smtp.addr")
	}
	if c.offersSignUp() && c.OIDC.Issuer == "" && c.SMTP.Addr == "" {
		err = errors.Join(err, errors.New("login.signup_plans needs smtp.addr or oidc.issuer to verify addresses"))
	}
	if c.PaymentURL != "" && c.PublicURL == "" {
		err = errors.Join(err, errors.New("login.public_url is required with login.payment_url"))
	}
	return errors.Join(err, checkLink("payment_url", c.PaymentURL), checkLink("terms_url", c.TermsURL),
		checkLink("support_url", c.SupportURL, "mailto"), c.OIDC.validate(), c.SMTP.validate())
}

// checkLink checks a setting that pages and emails link to. It accepts http, https and the other schemes given.
func checkLink(setting, link string, schemes ...string) error {
	u, err := url.Parse(link)
	if link == "" || err == nil && u.User == nil && !strings.ContainsFunc(link, unicode.IsSpace) &&
		((u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != "" || slices.Contains(schemes, u.Scheme) && u.Opaque != "") {
		return nil
	}
	return fmt.Errorf("login.%s: want a URL without spaces or credentials, with the scheme %s", setting,
		strings.Join(append([]string{"https", "http"}, schemes...), " or "))
}

// Options are the settings and dependencies of a Service.
type Options struct {
	Config
	Log      *slog.Logger
	Pool     *pgxpool.Pool  // the control database
	Verifier *auth.Verifier // receives the keys of bearer tokens
	Secret   []byte         // at least 32 bytes that survive a restart; gateways may have different ones
	// StorageKeys encrypt TOTP secrets, tenants' client secrets and queued links: the first encrypts and all decrypt. All gateways need the same ones. Default: Secret.
	StorageKeys [][]byte
	// Fetcher sends the requests to tenants' own providers. Default: one that reaches only public addresses.
	Fetcher *bearer.Fetcher
	// CatchUp, if set, waits until this gateway enforces the changes committed before an instant.
	CatchUp func(context.Context, time.Time) bool
	// ReadyCells returns the cells whose brokers can serve a new cluster. SignUpPlans requires it.
	ReadyCells func(context.Context) []string
	// Metrics receives the counts of emails. Nil: they are not exported.
	Metrics prometheus.Registerer
}

// Service is the HTTP handler of /auth. It is safe for concurrent use.
type Service struct {
	opts     Options
	db       *store
	key      ed25519.PrivateKey
	totpKeys keyring.Ring
	hasher   *hasher
	sso      *provider
	mail     *mail.Sender
	resets   chan string // email addresses that asked for a reset link
	mux      *http.ServeMux

	secretKeys, flowKeys keyring.Ring // for tenants' providers
	providerSlots        sync.Map     // of a tenant's id to a *fair.Semaphore
	discoveries          sync.Map     // of a tenant's id to a *recentDiscovery
}

// New returns a Service. It does no I/O.
func New(opts Options) (*Service, error) {
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	if opts.offersSignUp() && opts.ReadyCells == nil {
		return nil, errors.New("sign-up requires Options.ReadyCells")
	}
	if len(opts.Secret) < ed25519.SeedSize {
		return nil, errors.New("the login secret must have at least 32 bytes")
	}
	seed, err := hkdf.Key(sha256.New, opts.Secret, nil, "queengate dashboard tokens", ed25519.SeedSize)
	if err != nil {
		return nil, fmt.Errorf("derive the token key: %w", err)
	}
	if len(opts.StorageKeys) == 0 {
		opts.StorageKeys = [][]byte{opts.Secret}
	}
	totpKeys, err := keyring.New(keyring.TOTP, opts.StorageKeys...)
	if err != nil {
		return nil, fmt.Errorf("derive the TOTP keys: %w", err)
	}
	opts.PublicURL = strings.TrimSuffix(opts.PublicURL, "/")
	opts.SessionTTL = cmp.Or(opts.SessionTTL, DefaultSessionTTL)
	opts.Fetcher = cmp.Or(opts.Fetcher, bearer.NewFetcher(bearer.FetcherConfig{}))
	s := &Service{
		opts: opts, db: newStore(opts.Pool), key: ed25519.NewKeyFromSeed(seed), totpKeys: totpKeys, hasher: newHasher(),
		sso: newProvider(opts.OIDC, opts.PublicURL+callbackPath), resets: make(chan string, maxQueuedResets),
	}
	if s.secretKeys, err = keyring.New(keyring.SSOSecrets, opts.StorageKeys...); err != nil {
		return nil, fmt.Errorf("derive the keys of client secrets: %w", err)
	}
	if s.flowKeys, err = keyring.New(keyring.SSOFlows, opts.StorageKeys...); err != nil {
		return nil, fmt.Errorf("derive the keys of login cookies: %w", err)
	}
	if s.mail, err = newMailSender(opts); err != nil {
		return nil, err
	}
	s.mux = s.newMux()
	opts.Verifier.SetDashboardKeys([]ed25519.PublicKey{s.publicKey()})
	return s, nil
}

func (s *Service) publicKey() ed25519.PublicKey { return s.key.Public().(ed25519.PublicKey) }

// Run sends all queued email, exchanges token keys with other gateways, converts accounts that are stored in an older
// form and deletes expired rows, until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { s.mail.Run(ctx) })
	wg.Go(func() { s.mailResets(ctx) })
	wg.Go(func() { s.repeat(ctx, 5*time.Second, "load dashboard token keys", s.loadKeys) })
	wg.Go(func() {
		s.repeat(ctx, time.Minute, "convert stored TOTP secrets and email addresses", (&converter{Service: s}).convert)
	})
	s.repeat(ctx, time.Minute, "publish the dashboard token key and delete expired logins", s.maintain)
	wg.Wait()
	return nil
}

// repeat runs a task now and at every interval. After a failure it retries sooner, and logs once per outage.
func (s *Service) repeat(ctx context.Context, interval time.Duration, name string, task func(context.Context) error) {
	for failing := false; ctx.Err() == nil; {
		err := task(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			s.opts.Log.Warn("cannot "+name+"; will retry", "err", err)
		}
		wait := interval
		if failing = err != nil; failing {
			wait = 5 * time.Second
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
}

func (s *Service) maintain(ctx context.Context) error {
	return s.db.exec(ctx, `SELECT queengate.sweep_logins(), queengate.publish_session_key($1)`, []byte(s.publicKey()))
}

func (s *Service) loadKeys(ctx context.Context) error {
	published, err := value[[][]byte](ctx, s.db, `SELECT array_agg(public_key) FROM queengate.session_keys WHERE expires_at > now()`)
	if err != nil {
		return err
	}
	keys := []ed25519.PublicKey{s.publicKey()}
	for _, key := range published {
		keys = append(keys, key)
	}
	s.opts.Verifier.SetDashboardKeys(keys)
	return nil
}
