package main

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/controlplane/move"
	"github.com/queengate/queengate/controlplane/restore/presence"
	"github.com/queengate/queengate/controlplane/wipe"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/telemetry/obs"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/quota/meter"
	"github.com/queengate/queengate/tls"
	"github.com/queengate/queengate/wire"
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
	paceGatewayHeap(ctx)
	checkDescriptors(log, slog.LevelWarn, "gateway.max_conns", c.Gateway.MaxConns)
	p := newProcess(log, c)
	defer func() { ended = errors.Join(ended, p.close()) }()

	o := gatewayOptions{log: log}
	if o.key, err = datadir.ParseCellKey([]byte(c.Gateway.CellKey.Reveal())); err != nil {
		return usageError{fmt.Errorf("gateway.cell_key = redacted: %w", err)}
	}
	if o.certificates, err = c.ReadCertificates(log); err != nil {
		return err
	}
	if c.Data != config.DataOff {
		switch dir, err := datadir.Open(c.Data); {
		case datadir.IsFull(err):
			log.Error("cannot create the data folder: the disk is full; running without one until the next start", "err", err)
		case err != nil:
			return fmt.Errorf("data: %w", err)
		default:
			p.onClose(dir.Close)
			o.dir, o.cacheControlData = dir, true
		}
	}
	if o.pool, err = p.openControlDatabase(ctx); err != nil {
		return err
	}
	if err := p.addGateway(ctx, o); err != nil {
		return err
	}
	return p.run(ctx)
}

// gatewayOptions is what `gateway` and `up` provide in different ways.
type gatewayOptions struct {
	log          *slog.Logger
	key          ed25519.PrivateKey // the cell key
	certificates *tls.Sources
	pool         *pgxpool.Pool // of the control database
	dir          *datadir.Dir  // keeps unsaved usage and audit events, and the number of gateways; optional

	// inProcess connects to the broker in this process, by its address; optional.
	inProcess map[string]func() (net.Conn, error)

	// cacheControlData also keeps plans, keys and certificates in dir, for a start without the control database.
	// `up` cannot start without it anyway.
	cacheControlData bool
}

// gateway is a gateway being assembled.
type gateway struct {
	*process
	options gatewayOptions
	cache   *plans.Cache // the cache of the control database
	proxy   *proxy.Gateway

	brokers   map[string][]string // see presence.Options.Brokers
	databases *presence.Databases

	kafkaAddr string // see control.Options.KafkaAddr
}

// addGateway adds a gateway and its supporting components to the process. The gateway comes last, so it drains before
// anything that its requests use stops.
func (p *process) addGateway(ctx context.Context, o gatewayOptions) error {
	brokers, err := p.config.Gateway.BrokersByCell()
	if err != nil {
		return usageError{err}
	}
	g := &gateway{process: p, options: o, brokers: brokers}
	if err := g.newProxy(); err != nil {
		return err
	}
	if err := g.cache.Load(ctx); err != nil {
		return fmt.Errorf("postgres.control_dsn: %w", err)
	}
	state, _ := g.cache.Health(ctx) // the description says whether the snapshot came from the file
	err = p.checkKeysAtStart(ctx, "storage keys", !strings.HasPrefix(state, "unavailable"), func(ctx context.Context) error {
		return checkStorageKeys(ctx, p.config, o.pool, o.key)
	})
	if err != nil {
		return err
	}
	limiter := g.proxy.Limiter()
	maps.Copy(p.health, g.proxy.Health())
	p.health["redis"], p.health["control"] = fleetHealth(limiter), controlHealth(g.cache)
	p.group.Add("book", g.cache)

	g.addAnnouncer()
	p.group.Add("cell databases", g.databases)
	p.group.Add("quota", limiter)

	// Not the admin pool: a flood of logins must not prolong a cluster's pause.
	mover := move.New(move.Options{Log: p.log.With("part", "move"), Pool: o.pool, Key: o.key, Brokers: brokers, Metrics: p.metrics, Lineage: p.lineage.Claim})

	// The wiper erases usage through the limiter, so it must stop before the limiter does.
	wiper := wipe.New(wipe.Options{
		Log: p.log.With("part", "wipe"), Pool: o.pool, Cells: deletingCells{g.proxy.Cells(), mover}, Erase: limiter.Erase,
		Settle: p.config.Gateway.WipeSettle, Metrics: p.metrics,
	})
	g.cache.OnChange(wiper.Follow)
	p.group.Add("wipe", wiper)

	if err := g.listenForClients(ctx); err != nil {
		return err
	}
	if err := g.listenForKafka(ctx); err != nil {
		return err
	}
	if err := g.addControlPlane(ctx, mover); err != nil {
		return err
	}
	p.group.Add("gateway", g.proxy)
	return nil
}

func (g *gateway) presenceOptions() presence.Options {
	return presence.Options{
		Log: g.log.With("part", "presence"), Tracker: &g.lineage, Pool: g.options.pool, Snapshot: g.cache.Snapshot,
		Key: g.options.key, Brokers: g.brokers, InProcess: g.options.inProcess,
	}
}

// addAnnouncer keeps the components that are added later from starting on a restored copy of a running installation. It must
// come before all that reach Redis, brokers, tenants or a certificate authority.
func (g *gateway) addAnnouncer() {
	o := g.presenceOptions()
	if g.options.dir != nil {
		o.File = g.options.dir.Path("control.lineage")
		o.HeartbeatFile = g.options.dir.Path("control.heartbeat")
	}
	announcer, serving := presence.NewAnnouncer(o), g.health["gateway"]
	g.health["gateway"] = func(ctx context.Context) (string, error) {
		if err := announcer.Obstacle(); err != nil {
			return err.Error(), err
		}
		return serving(ctx)
	}
	g.group.Add("presence", announcer)
}

// deletingCells lets the mover check each step of a cluster's deletion.
type deletingCells struct {
	wipe.Cells
	mover *move.Mover
}

// Wipe implements wipe.Cells.
func (d deletingCells) Wipe(ctx context.Context, c *plans.Cluster) (wire.WipeAnswer, error) {
	if err := d.mover.PrepareDeletion(ctx, c.ID, c.BrokerTenant, c.Cell); err != nil {
		return wire.WipeAnswer{}, err
	}
	return d.Cells.Wipe(ctx, c)
}

// newProxy creates g.cache, not yet loaded, and g.proxy.
func (g *gateway) newProxy() error {
	c, o := g.config, g.options
	cfg, cfgErr := c.ProxyOptions()
	fleet, fleetErr := c.FleetOptions()
	verifier, verifierErr := g.newVerifier()
	if err := errors.Join(cfgErr, fleetErr, verifierErr); err != nil {
		return usageError{err}
	}
	cfg.CellKey, cfg.InProcess, g.trustedProxies = o.key, o.inProcess, cfg.TrustedProxies
	tracer, err := g.addTracer("gateway")
	if err != nil {
		return err
	}

	cacheOptions := []plans.Option{plans.WithMaxAge(c.Gateway.BookMaxAge)}
	if o.cacheControlData {
		cacheOptions = append(cacheOptions, plans.WithFile(plans.File{
			Path: o.dir.Path("control.book"), Secret: o.key.Seed(),
			Origin: origin(o.pool),
		}))
	}
	g.cache = plans.NewCache(o.log.With("part", "book"), o.pool, 0, cacheOptions...)
	g.metrics.MustRegister(g.cache)
	g.databases = presence.NewDatabases(g.presenceOptions())

	store := meter.NewStore(o.pool)
	var unsavedUsage quota.UnsavedFile
	if o.dir != nil {
		unsavedUsage = meter.NewFile(o.dir.Path("months.unsaved"))
	}
	if fleet != nil && o.dir != nil {
		rememberFleet(fleet, o.dir, o.log)
		fleet.Predecessor = readPredecessor(o.dir)
	}
	g.proxy, err = proxy.New(proxy.Options{
		Config: cfg, Log: o.log, Cache: g.cache, Verifier: verifier, Metrics: g.metrics, Tracer: tracer,
		Fleet: fleet, Peers: store, MonthStore: store, BlockStore: store, UnsavedFile: unsavedUsage,
		Lineage: g.lineage.Claim, Database: g.databases.ID,
	})
	if err != nil {
		return usageError{err}
	}
	if fleet != nil && o.dir != nil {
		saveName(o.dir, g.proxy.Limiter().Name(), o.log)
	}
	g.cache.OnChange(func(old, new *plans.Snapshot) {
		if slices.Equal(old.Clusters(), new.Clusters()) {
			return
		}
		for _, cluster := range old.Clusters() {
			if new.ClusterByID(cluster.ID) == nil {
				g.proxy.Limiter().Forget(cluster.ID)
			}
		}
	})
	return nil
}

func (g *gateway) newVerifier() (*auth.Verifier, error) {
	cfg, err := g.config.Gateway.SessionTokens()
	if err != nil {
		return nil, err
	}
	if cfg.External, err = g.config.Gateway.TenantIssuers(); err != nil {
		return nil, err
	}
	cfg.External.Log, cfg.External.Metrics = g.options.log.With("part", "auth"), g.metrics
	cfg.External.Store = plans.NewIssuerKeyStore(g.options.pool)
	return auth.New(cfg)
}

// listenForClients opens the HTTP port, and the HTTPS port if there is a source of certificates.
func (g *gateway) listenForClients(ctx context.Context) error {
	c, sources := g.config, g.options.certificates
	plain, err := g.listen(ctx, "http", c.HTTP)
	if err != nil {
		return err
	}
	if plain != nil {
		g.proxy.Listen(plain)
	}
	switch {
	case c.HTTPS != "" && (len(sources.Files) > 0 || sources.Local != nil || c.ACME.Email != ""):
		secure, err := g.listen(ctx, "https", c.HTTPS)
		if err != nil {
			return err
		}
		if c.ACME.Email != "" {
			if err := g.addACME(ctx, plain, secure); err != nil {
				return err
			}
		}
		g.proxy.ListenTLS(secure, sources.Config())
	case plain == nil:
		return usageError{errors.New("http and https are both off: want an address for one, and acme.email or tls.cert with tls.key for https")}
	default:
		g.log.Info("https is off: it has no certificate or no address")
	}
	return g.metrics.Register(sources)
}

// listenForKafka opens the Kafka port, if there is one. It uses the certificates that listenForClients has set up.
func (g *gateway) listenForKafka(ctx context.Context) error {
	c := g.config.Kafka
	ln, err := g.listen(ctx, "kafka.addr", c.Addr)
	if ln == nil {
		return err
	}
	secure := g.options.certificates.Config()
	if secure == nil && !ln.Addr().(*net.TCPAddr).IP.IsLoopback() && !g.config.Gateway.Edge.ProxyProtocol {
		return usageError{fmt.Errorf("kafka.addr = %s: clients beyond loopback need TLS; set acme.email, or tls.cert with tls.key", c.Addr)}
	}
	g.proxy.ListenKafka(ln, proxy.KafkaConfig{TLS: secure, AdvertisedHost: c.AdvertisedHost, AdvertisedPort: c.AdvertisedPort})
	port := cmp.Or(c.AdvertisedPort, ln.Addr().(*net.TCPAddr).Port)
	g.kafkaAddr = net.JoinHostPort(c.AdvertisedHost, strconv.Itoa(port))
	return nil
}

// controlHealth reports a gateway that serves from its cache of the control database as degraded.
func controlHealth(cache *plans.Cache) obs.Health {
	return func(ctx context.Context) (string, error) {
		fact, err := cache.Health(ctx)
		if strings.HasPrefix(fact, "unavailable") {
			fact = obs.Degraded(fact)
		}
		return fact, err
	}
}

// origin identifies the database of a pool by its hosts and name, without credentials.
func origin(pool *pgxpool.Pool) string {
	at := pool.Config().ConnConfig
	hosts := []string{net.JoinHostPort(at.Host, strconv.Itoa(int(at.Port)))}
	for _, other := range at.Fallbacks {
		hosts = append(hosts, net.JoinHostPort(other.Host, strconv.Itoa(int(other.Port))))
	}
	slices.Sort(hosts)
	return strings.Join(slices.Compact(hosts), ",") + "/" + at.Database
}
