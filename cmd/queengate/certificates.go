package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/certstore"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/run"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy"
	"github.com/queengate/queengate/tls"
)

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
func serveHTTPS(ctx context.Context, c *config.Config, sources *tls.Sources, p httpsParts) error {
	if c.ACME.Email != "" {
		var err error
		if sources.ACME, err = openACME(ctx, c, sources, p); err != nil {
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

func openACME(ctx context.Context, c *config.Config, sources *tls.Sources, p httpsParts) (*tls.ACME, error) {
	cfg, err := c.ACMEOptions()
	if err != nil {
		return nil, usageError{err}
	}
	port := func(challenge string, ln net.Listener) int {
		if ln == nil || !slices.Contains(c.ACME.Challenges, challenge) {
			return 0
		}
		return ln.Addr().(*net.TCPAddr).Port
	}
	cfg.HTTPPort, cfg.TLSPort = port(config.ChallengeHTTP, p.plain), port(config.ChallengeALPN, p.secure)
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
			seen, listedAt, subjects = snap, time.Now(), c.ACMESubjects(snap, sources.HasFile)
		}
		return subjects
	}
	a, err := tls.OpenACME(ctx, p.log.With("part", "tls"), p.pool, cfg)
	if errors.Is(err, certstore.ErrWrongKey) {
		return nil, fmt.Errorf("acme.storage_keys: %w: restore the previous storage key or cell key (docs/operations/certificates.md)", err)
	}
	return a, err
}
