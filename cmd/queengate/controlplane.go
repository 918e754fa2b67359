package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/cmd/queengate/internal/run"
	"github.com/queengate/queengate/controlplane/api"
	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/controlplane/login"
	"github.com/queengate/queengate/controlplane/monitor"
	"github.com/queengate/queengate/controlplane/move"
	"github.com/queengate/queengate/controlplane/payment"
	"github.com/queengate/queengate/controlplane/webhook"
	"github.com/queengate/queengate/dashboard"
	"github.com/queengate/queengate/dashboard/manual"
	"github.com/queengate/queengate/dashboard/sdkfiles"
	"github.com/queengate/queengate/internal/telemetry/obs"
	"github.com/queengate/queengate/proxy"
	"github.com/queengate/queengate/proxy/schedule"
	"github.com/queengate/queengate/quota/meter"
	"github.com/queengate/queengate/wire"
)

const controlPlanePool = 4 // connections

// openUsageJournal returns nil if metering is off.
func (g *gateway) openUsageJournal(pool *pgxpool.Pool) (*meter.Journal, error) {
	if !g.config.Gateway.Metering {
		return nil, nil
	}
	var dir string
	if g.options.dir != nil {
		dir = g.options.dir.Path("usage")
	}
	j, err := meter.OpenJournal(g.log.With("part", "usage"), meter.NewStore(pool), dir, g.proxy.Limiter().Name(), g.metrics)
	if err != nil {
		return nil, fmt.Errorf("data: open the usage journal: %w", err)
	}
	g.group.Add("usage", j)
	return j, nil
}

// addControlPlane mounts logins, the control APIs, the dashboard and the manual on the gateway, and adds their background work.
func (g *gateway) addControlPlane(ctx context.Context, mover *move.Mover) error {
	c, secret := g.config, g.options.key.Seed()
	private, err := g.listen(ctx, "admin.addr", c.Admin)
	if err != nil {
		return err
	}
	// A pool of its own keeps a flood of logins from delaying plan changes and revocations.
	at := c.ControlDatabase().Conn()
	at.Admit = g.lineage.Admit
	pool, err := newPool(ctx, "postgres.control_dsn", at, controlPlanePool, "queengate-admin")
	if err != nil {
		return err
	}
	g.group.Add("admin pool", run.Func(func(ctx context.Context) error {
		<-ctx.Done()
		pool.Close()
		return nil
	}))
	storageKeys, err := storageKeys(c, g.options.key)
	if err != nil {
		return err
	}
	issuers, err := c.Gateway.TenantIssuers()
	if err != nil {
		return usageError{err}
	}
	var api *control.API
	logins, err := login.New(login.Options{
		Config: c.LoginOptions(), Log: g.log.With("part", "login"), Pool: pool, Verifier: g.proxy.Verifier(),
		Secret: secret, StorageKeys: storageKeys, Fetcher: issuers.Fetcher, CatchUp: g.cache.CatchUp, Metrics: g.metrics,
		ReadyCells: func(ctx context.Context) []string { return api.ReadyCells(ctx) },
	})
	if err != nil {
		return usageError{err}
	}
	webhooks, err := g.newWebhooks(pool, storageKeys)
	if err != nil {
		return usageError{err}
	}
	schedules, err := schedule.New(g.log.With("part", "schedules"), pool, storageKeys)
	if err != nil {
		return usageError{err}
	}
	g.proxy.UseSchedules(schedules)
	usage, err := g.openUsageJournal(pool)
	if err != nil {
		return err
	}
	var auditFile string
	if g.options.dir != nil {
		auditFile = g.options.dir.Path("audit.json")
	}
	paymentPage, err := payment.New(c.Login.PaymentURL, storageKeys)
	if err != nil {
		return usageError{err}
	}
	alerts := g.newMonitor(pool)
	api = control.New(control.Options{
		Log: g.log.With("part", "control"), Pool: pool, Cache: g.cache, Gateway: g.proxy, Version: obs.Version(), Secret: secret,
		Login: logins, Webhooks: webhooks, Monitor: alerts, Usage: usage, AuditFile: auditFile, Mover: mover, Metrics: g.metrics,
		Domains: c.Gateway.Domains, Resolvers: c.ACME.Resolvers,
		Payment: paymentPage, DashboardURL: strings.TrimSuffix(c.Login.PublicURL, "/") + dashboard.Prefix,
		SupportURL: c.Login.SupportURL, MaxClusters: c.Login.MaxClusters, KafkaAddr: g.kafkaAddr,
	})
	if private != nil {
		g.proxy.ListenPrivate(private)
	}
	g.proxy.Mount(proxy.Mount{Prefix: wire.AdminPrefix, Handler: api.Admin(), SharedHostsOnly: private == nil, PrivateOnly: private != nil})
	g.proxy.Mount(proxy.Mount{Prefix: wire.ConsolePrefix, Handler: api.Console()})
	g.proxy.Mount(proxy.Mount{Prefix: login.Prefix, Handler: logins})
	g.proxy.Mount(proxy.Mount{Prefix: dashboard.Prefix, Handler: dashboard.Handler()})
	g.proxy.Mount(proxy.Mount{Prefix: manual.Prefix, Handler: manual.Handler(dashboard.Prefix)})
	// A custom domain has no dashboard, so there the manual links to the public one.
	g.proxy.Mount(proxy.Mount{Prefix: manual.Prefix, Handler: manual.Handler(g.publicDashboardURL()), CustomDomains: true})
	g.proxy.Mount(proxy.Mount{Prefix: manual.AgentIndex, Handler: manual.Handler(""), CustomDomains: true})
	g.proxy.Mount(proxy.Mount{Prefix: sdkfiles.Prefix, Handler: sdkfiles.Handler(g.log, c.Gateway.OfferServer), CustomDomains: true})
	g.proxy.Mount(proxy.Mount{Prefix: "/", Handler: http.RedirectHandler(dashboard.Prefix, http.StatusFound)})
	if note := incompleteBuildNote(); note != "" {
		g.log.Info(note)
	}
	g.group.Add("monitor", alerts)
	g.group.Add("webhooks", webhooks)
	g.group.Add("login", logins)
	g.group.Add("move", mover)
	g.group.Add("control", api)
	return nil
}

// publicDashboardURL is empty without login.public_url.
func (g *gateway) publicDashboardURL() string {
	if g.config.Login.PublicURL == "" {
		return ""
	}
	return strings.TrimSuffix(g.config.Login.PublicURL, "/") + dashboard.Prefix
}

func (g *gateway) newWebhooks(pool *pgxpool.Pool, storageKeys [][]byte) (*webhook.Service, error) {
	o, err := g.config.Webhooks.Options()
	if err != nil {
		return nil, err
	}
	o.Log, o.Pool, o.Metrics = g.log.With("part", "webhooks"), pool, g.metrics
	logins := g.config.LoginOptions()
	o.StorageKeys, o.PublicURL, o.SupportURL = storageKeys, strings.TrimSuffix(logins.PublicURL, "/"), logins.SupportURL
	return webhook.New(o)
}

func (g *gateway) newMonitor(pool *pgxpool.Pool) *monitor.Monitor {
	logins := g.config.LoginOptions()
	return monitor.New(monitor.Options{
		Log: g.log.With("part", "monitor"), Pool: pool, Metrics: g.metrics, Interval: g.config.Webhooks.CheckInterval,
		SendsMail: logins.SMTP.Addr != "", Site: eventtext.Site{SupportURL: logins.SupportURL},
		Cells: g.proxy.Cells(), Snapshot: g.cache.Snapshot, FileCertificates: g.options.certificates.FileCertificates,
	})
}
