package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/internal/certstore"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/run"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy"
	"github.com/queengate/queengate/tls"
)

// certificate reads the configured files: tls.cert with tls.key, then tls.pairs.
func (c *config) certificate(log *slog.Logger) (*tls.Sources, error) {
	var files []*tls.Files
	var errs []error
	open := func(setting, cert, key string) {
		if f, err := tls.OpenFiles(log, cert, key, time.Now); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", setting, err))
		} else {
			files = append(files, f)
		}
	}
	if c.TLSCert != "" {
		open("tls.cert, tls.key", c.TLSCert, c.TLSKey)
	}
	for _, pair := range c.TLSPairs {
		if cert, key, _ := strings.Cut(pair, "="); cert == "" || key == "" {
			errs = append(errs, fmt.Errorf("tls.pairs: %q: want CERT_FILE=KEY_FILE", pair))
		} else {
			open("tls.pairs", cert, key)
		}
	}
	return &tls.Sources{Files: files}, errors.Join(errs...)
}

// httpsParts is what serveHTTPS connects.
type httpsParts struct {
	log           *slog.Logger
	gateway       *proxy.Gateway
	book          *plans.Book
	pool          *pgxpool.Pool
	key           ed25519.PrivateKey
	dir           *datadir.Dir // may be nil
	reg           *prometheus.Registry
	group         *run.Group
	plain, secure net.Listener // each may be nil
}

// serveHTTPS adds ACME to the sources if it is configured, and gives the gateway its HTTPS listener.
func (c *config) serveHTTPS(ctx context.Context, sources *tls.Sources, p httpsParts) error {
	if c.ACME.Email != "" {
		var err error
		if sources.ACME, err = c.openACME(ctx, sources, p); err != nil {
			return err
		}
		p.gateway.Mount(proxy.Mount{Prefix: tls.ChallengePath, Handler: sources.ACME, CustomDomains: true})
		p.group.Add("certificates", sources.ACME)
	}
	if p.secure != nil {
		p.gateway.ListenTLS(p.secure, sources.Config())
	}
	return p.reg.Register(sources)
}

func (c *config) openACME(ctx context.Context, sources *tls.Sources, p httpsParts) (*tls.ACME, error) {
	cfg, err := c.acme()
	if err != nil {
		return nil, usageError{err}
	}
	port := func(challenge string, ln net.Listener) int {
		if ln == nil || !slices.Contains(c.ACME.Challenges, challenge) {
			return 0
		}
		return ln.Addr().(*net.TCPAddr).Port
	}
	cfg.HTTPPort, cfg.TLSPort = port(challengeHTTP, p.plain), port(challengeALPN, p.secure)
	cfg.Secrets = append(cfg.Secrets, p.key.Seed())
	if p.dir != nil {
		cfg.CacheFile = p.dir.Path("certificates.json")
	}
	var (
		seen     *plans.Snapshot
		listedAt time.Time
		subjects []tls.Subject
	)
	cfg.Subjects = func() []tls.Subject {
		// Also once a minute, because a reloaded file may cover other names.
		if snap := p.book.Snapshot(); snap != seen || time.Since(listedAt) > time.Minute {
			seen, listedAt, subjects = snap, time.Now(), c.acmeSubjects(snap, sources.HasFile)
		}
		return subjects
	}
	a, err := tls.OpenACME(ctx, p.log.With("part", "tls"), p.pool, cfg)
	if errors.Is(err, certstore.ErrWrongKey) {
		return nil, fmt.Errorf("acme.storage_keys: %w: restore the previous storage key or cell key (docs/operations/certificates.md)", err)
	}
	return a, err
}

// acmeSubjects lists the names that need a certificate and are covered by neither a file nor a wildcard.
func (c *config) acmeSubjects(snap *plans.Snapshot, hasFile func(name string) bool) (subjects []tls.Subject) {
	listed := map[string]bool{}
	add := func(name string, cluster *plans.Cluster, custom bool) {
		if _, parent, _ := strings.Cut(name, "."); listed[name] || listed["*."+parent] || hasFile(name) {
			return
		}
		s := tls.Subject{Name: name, Custom: custom}
		if cluster != nil {
			s.Tenant, s.Cluster = cluster.TenantID, cluster.ID
		}
		listed[name], subjects = true, append(subjects, s)
	}
	domains, hosts := c.acmeNames()
	if c.ACME.DNSProvider != noDNSProvider {
		for _, domain := range domains {
			add("*."+domain, nil, false)
		}
	}
	for _, host := range hosts {
		add(host, nil, false)
	}
	for _, domain := range domains {
		for _, cluster := range snap.Clusters() {
			add(cluster.Slug+"."+domain, cluster, false)
		}
	}
	for name, cluster := range snap.Domains() {
		add(name, cluster, true)
	}
	return subjects
}
