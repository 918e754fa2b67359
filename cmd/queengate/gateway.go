package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/pires/go-proxyproto"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/memory"
	"github.com/queengate/queengate/internal/obs"
	"github.com/queengate/queengate/internal/run"
)

// runGateway runs a gateway until ctx ends.
func runGateway(ctx context.Context, in *invocation) (ended error) {
	c, err := in.load(nil)
	if err != nil {
		return err
	}
	log, flush, err := in.stderrLogger(c)
	if err != nil {
		return err
	}
	defer flush()
	addProcessors()
	checkDescriptors(log, slog.LevelWarn, "gateway.max_conns", c.Gateway.MaxConns)
	key, err := datadir.ParseCellKey([]byte(c.Gateway.CellKey.Reveal()))
	if err != nil {
		return usageError{fmt.Errorf("gateway.cell_key = redacted: %w", err)}
	}
	certificate, err := c.ReadCertificates(log)
	if err != nil {
		return err
	}
	var dir *datadir.Dir
	if c.Data == "" {
		log.Warn("no data folder: set data so that this gateway keeps unsaved usage through a crash and can start while the control database is unavailable")
	} else if dir, err = datadir.Open(c.Data); datadir.IsFull(err) {
		log.Error("cannot create the data folder: the disk is full; running without one until the next start", "err", err)
	} else if err != nil {
		return fmt.Errorf("data: %w", err)
	} else {
		defer func() { ended = errors.Join(ended, dir.Close()) }()
	}
	at := c.ControlDatabase().Conn()
	at.Log = log
	pool, err := newPool(ctx, "postgres.control_dsn", at, c.ControlPool, "queengate-gateway")
	if err != nil {
		return err
	}
	defer pool.Close()

	reg := obs.NewRegistry()
	tracer, err := newTracer(&c.Otel, log, "gateway", reg)
	if err != nil {
		return err
	}
	g, book, err := newGateway(ctx, log, c, key, dir, pool, reg, tracer)
	if err != nil {
		return err
	}
	plain, err := listen(ctx, "http", c.HTTP)
	if err != nil {
		return err
	}
	if plain != nil {
		g.Listen(plain)
	}
	var secure net.Listener
	switch {
	case c.HTTPS != "" && (len(certificate.Files) > 0 || c.ACME.Email != ""):
		if secure, err = listen(ctx, "https", c.HTTPS); err != nil {
			return err
		}
	case plain == nil:
		return usageError{errors.New("http and https are both off: want an address for one, and acme.email or tls.cert with tls.key for https")}
	default:
		log.Info("https is off: it has no certificate or no address")
	}

	health := g.Health()
	maps.Copy(health, map[string]obs.Health{"redis": fleetHealth(g.Gate()), "control": book.Health})
	group := run.New(log, config.StopBudget)
	ops, err := listen(ctx, "ops", c.Ops)
	if err != nil {
		return err
	}
	if ops != nil {
		group.Add("ops", obs.NewOps(log, opsListener(&c.Gateway.Edge, ops), reg, health))
	}
	group.Add("memory", memory.New(reg))
	group.Add("tracing", tracer)
	group.Add("book", book)
	group.Add("quota", g.Gate())
	group.Add("wipe", newWiper(log, &c.Gateway, pool, g, book, reg))
	err = serveHTTPS(ctx, c, certificate, httpsParts{
		log: log, gateway: g, book: book, pool: pool, key: key, dir: dir, reg: reg, group: group, plain: plain, secure: secure,
	})
	if err != nil {
		return err
	}
	admin, err := listen(ctx, "admin.addr", c.Admin)
	if err != nil {
		return err
	}
	if err := serveControlPlane(ctx, c, controlPlane{log, g, book, key, group, admin, reg, certificate, dir}); err != nil {
		return err
	}
	group.Add("gateway", g)
	return group.Run(ctx)
}

// opsListener lets trusted proxies begin a connection with a PROXY protocol header, as some do for health checks. It is
// optional, because metrics scrapers in the same network send none.
func opsListener(c *config.Edge, ln net.Listener) net.Listener {
	networks, _ := c.TrustedNetworks() // validated when the settings were loaded
	if len(networks) == 0 {
		return ln
	}
	return &proxyproto.Listener{Listener: ln, ConnPolicy: func(o proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
		peer, _ := netip.ParseAddrPort(o.Upstream.String()) // no network contains the zero value
		if slices.ContainsFunc(networks, func(n netip.Prefix) bool { return n.Contains(peer.Addr().Unmap().WithZone("")) }) {
			return proxyproto.USE, nil
		}
		return proxyproto.SKIP, nil
	}}
}
