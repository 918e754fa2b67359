package main

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"net"
	"net/http"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/dashboard"
	"github.com/queengate/queengate/internal/conf"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/obs"
	"github.com/queengate/queengate/internal/run"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy"
	"github.com/queengate/queengate/proxy/control"
	"github.com/queengate/queengate/proxy/login"
	"github.com/queengate/queengate/quota/meter"
	"github.com/queengate/queengate/tls"
	"github.com/queengate/queengate/wire"
)

const controlPlanePool = 4 // connections

// controlPlane is what logins, the control APIs and the dashboard need from a gateway's process.
type controlPlane struct {
	log     *slog.Logger
	gateway *proxy.Gateway
	book    *plans.Book
	key     ed25519.PrivateKey
	group   *run.Group
	private net.Listener // of admin.addr, or nil

	reg          prometheus.Registerer
	certificates *tls.Sources
	dir          *datadir.Dir // nil without a data folder
}

func (c *config) declareAdmin(s *conf.Set) {
	s.Section("admin", "Admin API.", "up", "gateway")
	s.Addr(&c.Admin, "addr", "Private listen address, plain HTTP. When set, the admin API is served only here.", conf.Flag("admin"))
}

// openUsageJournal returns nil if metering is off.
func (c *config) openUsageJournal(p controlPlane, pool *pgxpool.Pool) (*meter.Journal, error) {
	if !c.Gateway.Metering {
		return nil, nil
	}
	var dir string
	if p.dir != nil {
		dir = p.dir.Path("usage")
	}
	j, err := meter.OpenJournal(p.log.With("part", "usage"), meter.NewStore(pool), dir, p.gateway.Gate().Name(), p.reg)
	if err != nil {
		return nil, fmt.Errorf("data: open the usage journal: %w", err)
	}
	p.group.Add("usage", j)
	return j, nil
}

// serveControlPlane mounts the handlers on the gateway and adds their background work to the group.
func (c *config) serveControlPlane(ctx context.Context, p controlPlane) error {
	// A pool of its own keeps a flood of logins from delaying plan changes and revocations.
	pool, err := newPool(ctx, "postgres.control_dsn", c.control().conn(), controlPlanePool, "queengate-admin")
	if err != nil {
		return err
	}
	p.group.Add("admin pool", run.Func(func(ctx context.Context) error {
		<-ctx.Done()
		pool.Close()
		return nil
	}))
	acme, err := c.acme()
	if err != nil {
		return usageError{err}
	}
	g, storageKeys := p.gateway, append(acme.Secrets, p.key.Seed())
	logins, err := login.New(login.Options{
		Config: c.loginConfig(), Log: p.log.With("part", "login"), Pool: pool, Verifier: g.Verifier(),
		Secret: p.key.Seed(), StorageKeys: storageKeys, CatchUp: p.book.CatchUp,
	})
	if err != nil {
		return usageError{err}
	}
	webhooks, err := c.newWebhooks(p, pool, storageKeys)
	if err != nil {
		return usageError{err}
	}
	usage, err := c.openUsageJournal(p, pool)
	if err != nil {
		return err
	}
	var auditFile string
	if p.dir != nil {
		auditFile = p.dir.Path("audit.json")
	}
	api := control.New(control.Options{
		Log: p.log.With("part", "control"), Pool: pool, Book: p.book, Gateway: g, Version: obs.Version(), Secret: p.key.Seed(),
		Login: logins, Webhooks: webhooks, Usage: usage, AuditFile: auditFile,
		Domains: c.Gateway.Domains, Resolvers: c.ACME.Resolvers,
	})
	if p.private != nil {
		g.ListenPrivate(p.private)
	}
	g.Mount(proxy.Mount{Prefix: wire.AdminPrefix, Handler: api.Admin(), SharedHostsOnly: p.private == nil, PrivateOnly: p.private != nil})
	g.Mount(proxy.Mount{Prefix: wire.ConsolePrefix, Handler: api.Console()})
	g.Mount(proxy.Mount{Prefix: login.Prefix, Handler: logins})
	g.Mount(proxy.Mount{Prefix: dashboard.Prefix, Handler: dashboard.Handler()})
	g.Mount(proxy.Mount{Prefix: "/", Handler: http.RedirectHandler(dashboard.Prefix, http.StatusFound)})
	p.group.Add("webhooks", webhooks)
	p.group.Add("login", logins)
	p.group.Add("control", api)
	return nil
}
