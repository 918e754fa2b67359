package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy"
	"github.com/queengate/queengate/tls"
	"github.com/queengate/queengate/tls/certstore"
)

// addACME adds automatic certificates to the gateway's sources. plain is nil when HTTP is off.
func (g *gateway) addACME(ctx context.Context, plain, secure net.Listener) error {
	c, sources := g.config, g.options.certificates
	cfg, err := c.ACMEOptions()
	if err != nil {
		return usageError{err}
	}
	port := func(challenge string, ln net.Listener) int {
		if ln == nil || !slices.Contains(c.ACME.Challenges, challenge) {
			return 0
		}
		return ln.Addr().(*net.TCPAddr).Port
	}
	cfg.HTTPPort, cfg.TLSPort = port(config.ChallengeHTTP, plain), port(config.ChallengeALPN, secure)
	cfg.Secrets = append(cfg.Secrets, g.options.key.Seed())
	if g.options.cacheControlData {
		cfg.CacheFile = g.options.dir.Path("certificates.json")
	}
	var (
		seen     *plans.Snapshot
		listedAt time.Time
		subjects []tls.Subject
	)
	cfg.Subjects = func() []tls.Subject {
		// Also once a minute, because a reloaded file may cover other names.
		if snap := g.cache.Snapshot(); snap != seen || time.Since(listedAt) > time.Minute {
			seen, listedAt, subjects = snap, time.Now(), c.ACMESubjects(snap, sources.HasFile)
		}
		return subjects
	}
	sources.ACME, err = tls.OpenACME(ctx, g.log.With("part", "tls"), g.options.pool, cfg)
	if errors.Is(err, certstore.ErrWrongKey) {
		return fmt.Errorf("acme.storage_keys: %w: restore the previous storage key or cell key; %s", err, discardSecretsHint)
	}
	if err != nil {
		return err
	}
	g.proxy.Mount(proxy.Mount{Prefix: tls.ChallengePath, Handler: sources.ACME, CustomDomains: true})
	g.group.Add("certificates", sources.ACME)
	return nil
}
