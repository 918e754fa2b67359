package tls

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/semaphore"

	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/tls/certstore"
)

// Subject is a name that needs a certificate.
type Subject struct {
	Name            string    // lower-case ASCII; a wildcard needs ACMEConfig.DNS
	Tenant, Cluster uuid.UUID // uuid.Nil for names of the whole service
	Custom          bool      // a tenant's domain, which ACMEConfig.DNS cannot update
}

// ACMEConfig configures ACME.
type ACMEConfig struct {
	CA                   string         // directory URL
	Roots                *x509.CertPool // for connections to the CA; nil: the system's
	Email                string
	EABKeyID, EABHMACKey string // external account binding; optional

	// Local ports on which the caller serves HTTP-01 and TLS-ALPN-01. Zero disables the challenge type.
	HTTPPort, TLSPort int
	DNS               certmagic.DNSProvider // optional; validates every name that is not Custom
	Resolvers         []string              // host:port, for DNS-01; empty: the system's

	OrdersPerHour, TenantOrdersPerHour int // across all gateways

	Secrets   [][]byte // the first encrypts private keys; all decrypt
	CacheFile string   // local encrypted copy of the certificates; optional

	// Subjects lists the names to serve. It is called once a second, never concurrently, and must not block.
	Subjects func() []Subject
}

// ACME obtains and renews certificates in the background and shares them with other gateways through the control
// database. A handshake only reads memory: it never starts or waits for an order.
type ACME struct {
	log     *slog.Logger
	cfg     ACMEConfig
	store   *certstore.Store
	client  *acmeClient
	started time.Time

	names                   atomic.Pointer[map[string]*managed]
	orders, challengeReads  *semaphore.Weighted
	issued, failed, limited atomic.Int64

	// Owned by Run's goroutine.
	replica   replica
	subjects  []Subject
	paused    map[uuid.UUID]time.Time // rate-limited tenants; uuid.Nil for all
	lastOrder map[uuid.UUID]time.Time // by tenant, for an hour
	pruned    time.Time
}

// managed is the state of a subject. It is immutable once published.
type managed struct {
	Subject
	certstore.Schedule
	cert  *tls.Certificate // nil: none yet
	since time.Time        // when this gateway learned of the name
}

const (
	syncInterval = time.Second
	// startupWait is how long a gateway that has a local copy waits for the database.
	startupWait = time.Second
)

// OpenACME loads the certificates from the database or, if that is unavailable, from the local copy. It fails if the
// secrets decrypt nothing in the database. It does not contact the CA. The caller must call Run.
func OpenACME(ctx context.Context, log *slog.Logger, pool *pgxpool.Pool, cfg ACMEConfig) (*ACME, error) {
	if cfg.CA == "" || cfg.Email == "" || cfg.Subjects == nil || cfg.OrdersPerHour < 1 || cfg.TenantOrdersPerHour < 1 {
		return nil, errors.New("ACME needs a CA, an email address, subjects and positive order limits")
	}
	store, err := certstore.New(pool, cfg.Secrets...)
	if err != nil {
		return nil, err
	}
	a := &ACME{
		log: log, cfg: cfg, store: store, started: time.Now(), paused: map[uuid.UUID]time.Time{}, lastOrder: map[uuid.UUID]time.Time{},
		orders: semaphore.NewWeighted(maxOrders), challengeReads: semaphore.NewWeighted(maxChallengeReads),
		replica: replica{log: log, store: store, file: cfg.CacheFile},
	}
	a.names.Store(&map[string]*managed{})
	wait := certstore.Timeout
	if a.replica.readFile(); len(a.replica.entries) > 0 {
		wait = startupWait
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	if err := a.refresh(ctx); errors.Is(err, certstore.ErrWrongKey) {
		return nil, err
	} // Run retries and logs other errors
	a.client = newACMEClient(cfg, store)
	return a, nil
}

// Run follows the database and places the orders that are due, until ctx ends.
func (a *ACME) Run(ctx context.Context) error {
	defer a.client.cache.Stop()
	defer a.client.transport.CloseIdleConnections()
	var workers sync.WaitGroup
	defer workers.Wait()
	workers.Go(func() { a.followRenewalInfo(ctx) })
	for healthy := true; wait.Sleep(ctx, syncInterval); {
		err := a.reconcile(ctx, func(m *managed) { workers.Go(func() { a.order(ctx, m) }) })
		switch {
		case err != nil && healthy && ctx.Err() == nil:
			a.log.Warn("certificate storage unavailable; serving cached certificates, orders are paused", "err", err)
		case err == nil && !healthy:
			a.log.Info("certificate storage is available again")
		}
		healthy = err == nil
	}
	return nil
}

func (a *ACME) reconcile(ctx context.Context, start func(*managed)) error {
	ctx, cancel := context.WithTimeout(ctx, certstore.Timeout)
	defer cancel()
	if err := a.refresh(ctx); err != nil {
		return err
	}
	if time.Since(a.pruned) > time.Hour {
		a.pruned = time.Now()
		if err := a.store.Prune(ctx); err != nil {
			return err
		}
	}
	return a.startDue(ctx, start)
}

// refresh publishes the current subjects with their certificates, even if the database is unavailable.
func (a *ACME) refresh(ctx context.Context) error {
	subjects := a.cfg.Subjects()
	changed, err := a.replica.sync(ctx)
	if !changed && slices.Equal(subjects, a.subjects) {
		return err
	}
	previous, next := *a.names.Load(), make(map[string]*managed, len(subjects))
	for _, s := range subjects {
		e := a.replica.entries[s.Name]
		m := &managed{Subject: s, Schedule: e.schedule, cert: e.cert, since: time.Now()}
		if old := previous[s.Name]; old != nil {
			// A certificate that the database has lost, in a restore for example, serves until it is replaced.
			m.since, m.cert = old.since, cmp.Or(m.cert, old.cert)
		}
		next[s.Name] = m
	}
	a.subjects = subjects
	a.names.Store(&next)
	return err
}

// certificate returns the certificate for a lower-case server name, or nil.
func (a *ACME) certificate(name string) *tls.Certificate {
	names := *a.names.Load()
	if m := names[name]; m != nil && m.cert != nil {
		return m.cert
	}
	if m := names[wildcardOf(name)]; m != nil {
		return m.cert
	}
	return nil
}
