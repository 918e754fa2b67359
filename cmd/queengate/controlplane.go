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

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/dashboard"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/obs"
	"github.com/queengate/queengate/internal/run"
	"github.com/queengate/queengate/internal/webhook"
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

// openUsageJournal returns nil if metering is off.
func openUsageJournal(c *config.Config, p controlPlane, pool *pgxpool.Pool) (*meter.Journal, error) {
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
func serveControlPlane(ctx context.Context, c *config.Config, p controlPlane) error {
	// A pool of its own keeps a flood of logins from delaying plan changes and revocations.
	pool, err := newPool(ctx, "postgres.control_dsn", c.ControlDatabase().Conn(), controlPlanePool, "queengate-admin")
	if err != nil {
		return err
	}
	p.group.Add("admin pool", run.Func(func(ctx context.Context) error {
		<-ctx.Done()
		pool.Close()
		return nil
	}))
	acme, err := c.ACMEOptions()
	if err != nil {
		return usageError{err}
	}
	g, storageKeys := p.gateway, append(acme.Secrets, p.key.Seed())
	logins, err := login.New(login.Options{
		Config: c.LoginOptions(), Log: p.log.With("part", "login"), Pool: pool, Verifier: g.Verifier(),
		Secret: p.key.Seed(), StorageKeys: storageKeys, CatchUp: p.book.CatchUp,
	})
	if err != nil {
		return usageError{err}
	}
	webhooks, err := newWebhooks(c, p, pool, storageKeys)
	if err != nil {
		return usageError{err}
	}
	usage, err := openUsageJournal(c, p, pool)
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

func newWebhooks(c *config.Config, p controlPlane, pool *pgxpool.Pool, storageKeys [][]byte) (*webhook.Service, error) {
	o, err := c.Webhooks.Options()
	if err != nil {
		return nil, err
	}
	o.Log, o.Pool, o.Metrics = p.log.With("part", "webhooks"), pool, p.reg
	o.StorageKeys = storageKeys
	o.Snapshot, o.Retained, o.FileCertificates = p.book.Snapshot, p.gateway.Cells().RetainedByTenant, p.certificates.FileCertificates
	return webhook.New(o)
}
