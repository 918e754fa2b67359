package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/broker/fuse"
	"github.com/queengate/queengate/broker/janitor"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/dashboard"
	"github.com/queengate/queengate/internal/cell"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/obs"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/tracing"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/quota/meter"
	"github.com/queengate/queengate/wire"
)

// listen opens a port, or nothing for an empty address.
func listen(ctx context.Context, key, addr string) (net.Listener, error) {
	if addr == "" {
		return nil, nil
	}
	ln, err := (&net.ListenConfig{}).Listen(ctx, "tcp", addr)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%s: another program listens on %s: stop it or choose another address", key, addr)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	return ln, nil
}

// maxSocketPath is what an address of a Unix socket has room for, without its closing NUL.
const maxSocketPath = 107

// listenSocket opens a Unix socket for those who may use the files of this user or group, or nothing for an empty path. A
// socket that a killed process has left behind is replaced.
func listenSocket(ctx context.Context, key, path string) (net.Listener, error) {
	if path == "" {
		return nil, nil
	}
	of := func(err error) error { return fmt.Errorf("%s: %w", key, err) }
	if len(path) > maxSocketPath {
		return nil, fmt.Errorf("%s: %s has %d bytes: the system wants at most %d", key, path, len(path), maxSocketPath)
	}
	ln, err := (&net.ListenConfig{}).Listen(ctx, "unix", path)
	if errors.Is(err, syscall.EADDRINUSE) {
		if st, statErr := os.Lstat(path); statErr != nil || st.Mode().Type() != os.ModeSocket {
			return nil, errors.Join(of(err), statErr) // a file is refused a connection too, and is not ours to remove
		}
		c, dialled := (&net.Dialer{}).DialContext(ctx, "unix", path)
		if dialled == nil {
			return nil, errors.Join(fmt.Errorf("%s: another program listens on %s: stop it or choose another path", key, path), c.Close())
		}
		if !errors.Is(dialled, syscall.ECONNREFUSED) {
			return nil, of(err)
		}
		if err := os.Remove(path); err != nil {
			return nil, of(err)
		}
		ln, err = (&net.ListenConfig{}).Listen(ctx, "unix", path)
	}
	if err != nil {
		return nil, of(err)
	}
	if err := os.Chmod(path, 0o660); err != nil {
		return nil, errors.Join(of(err), ln.Close())
	}
	return ln, nil
}

// brokerParts is what a broker is assembled of.
type brokerParts struct {
	log   *slog.Logger
	keys  map[string]ed25519.PublicKey // of the gateways
	pool  *pgxpool.Pool
	watch *pg.Watch // over the database of pool
	reg   *prometheus.Registry
	ln    net.Listener
	local net.Listener // nil: no socket
	mesh  broker.Mesh
	spool broker.Spool

	tracer *tracing.Tracer
}

// newBroker assembles a broker; pops is the wait of a pop that names none.
func newBroker(c *config.Broker, pops time.Duration, with brokerParts) (*broker.Broker, error) {
	log := with.log
	clients, err := c.JWT.Options(log)
	if err != nil {
		return nil, usageError{err}
	}
	keyring, err := c.Keyring()
	if err != nil {
		return nil, usageError{err}
	}
	cfg := broker.Config{
		Version: obs.Version(), Tenancy: c.Tenancy, Cell: c.Cell, Keys: with.keys, JWT: clients,
		MaxBodyBytes: c.MaxBodyBytes, MaxParked: c.MaxParked, DrainDelay: c.DrainDelay, DrainTimeout: c.DrainTime,
		ConfigureMode: wire.ConfigureMode(c.ConfigureMode), SubscriptionMode: c.SubscriptionMode,
		WindowFull: c.WindowBatch, PopTimeout: pops, Hostname: c.Name,
		Autopilot: c.Autopilot, AutopilotBatch: c.AutopilotBatch, AutopilotDwellPops: c.AutopilotDwellPops,
		Fuse:            fuse.Config{MaxPendingBytes: c.MaxPendingBytes, MaxBundlePartitions: c.BundlePartitions, DedupCacheBytes: mebibytes(c.DedupCacheMB)},
		LeaseCacheBytes: mebibytes(c.LeaseCacheMB), SegmentCacheBytes: mebibytes(c.SegmentCacheMB),
		HistoryKeep: time.Duration(c.HistoryDays) * 24 * time.Hour, TraceKeep: time.Duration(c.TraceDays) * 24 * time.Hour,
		Encryption: keyring, Ephemeral: c.Ephemeral,

		ResponseBudgetBytes: mebibytes(c.ResponseBudgetMB), ResultsInRequestOrder: c.ResultOrder == "request", GatewayURL: c.GatewayURL,
		Janitor: janitor.Config{
			Interval: c.RetentionInterval, BatchSize: c.RetentionBatch, Parallelism: c.RetentionParallelism,
			CleanupDays: c.CleanupDays, KeepPartitions: !c.CleanupPartitions,
		},
	}
	b, err := cell.NewBroker(log, with.pool, with.watch, broker.Deps{
		Registry: with.reg, Listener: with.ln, Socket: with.local,
		Mesh: with.mesh, Spool: with.spool, Tracer: with.tracer, Dashboard: dashboard.BrokerHandler(),
	}, cfg, store.LeaseAsyncCommit(c.LeaseAsync))
	if err != nil {
		return nil, usageError{err}
	}
	return b, nil
}

// openSpool opens the broker's spool, or nothing without a folder. close is never nil.
func openSpool(log *slog.Logger, c *config.Broker) (s broker.Spool, close func() error, err error) {
	if c.SpoolDir == "" {
		log.Warn("broker.spool_dir is not set: pushes are refused while the database is unavailable")
	}
	if s, close, err = cell.OpenSpool(log, c.SpoolDir, c.SpoolMaxBytes); err != nil {
		return nil, nil, fmt.Errorf("broker.spool_dir: %w", err)
	}
	return s, close, nil
}

// mebibytes returns the bound of a cache; below 0 there is none of it.
func mebibytes(n int) int64 {
	if n == 0 {
		return -1
	}
	return int64(n) << 20
}

// newGateway assembles a gateway and the book it decides with, which is loaded: from the control database or, while that
// is away, from its file in the data folder dir, which may be nil. The size of the fleet is kept there too, and what could
// not be saved of months.
func newGateway(ctx context.Context, log *slog.Logger, all *config.Config, key ed25519.PrivateKey, dir *datadir.Dir, pool *pgxpool.Pool, reg *prometheus.Registry, tracer *tracing.Tracer) (*proxy.Gateway, *plans.Book, error) {
	c := &all.Gateway
	keys, err := c.SessionTokens()
	if err != nil {
		return nil, nil, usageError{err}
	}
	fleet, err := all.FleetOptions()
	if err != nil {
		return nil, nil, usageError{err}
	}
	if keys.Foreign, err = c.TenantIssuers(); err != nil {
		return nil, nil, usageError{err}
	}
	keys.Foreign.Log, keys.Foreign.Metrics = log.With("part", "auth"), reg
	if fleet != nil && dir != nil {
		rememberFleet(fleet, dir, log)
	}
	verifier, err := auth.New(keys)
	if err != nil {
		return nil, nil, usageError{err}
	}
	brokers, err := c.BrokersByCell()
	if err != nil {
		return nil, nil, usageError{err}
	}
	options := []plans.Option{plans.WithMaxAge(c.BookMaxAge)}
	if dir != nil {
		options = append(options, plans.WithFile(plans.File{Path: dir.Path("control.book"), Secret: key.Seed(), Origin: origin(pool)}))
	}
	book := plans.NewBook(log.With("part", "book"), pool, 0, options...)
	reg.MustRegister(book)
	var shelf quota.Shelf
	if dir != nil {
		shelf = meter.NewFile(dir.Path("months.unsaved"))
	}
	store := meter.NewStore(pool)
	if fleet != nil {
		fleet.Absences = store
	}
	cfg := proxy.Config{
		Domains: c.Domains, SharedHosts: c.SharedHosts, MaxBodyBytes: c.MaxBodyBytes, MaxConns: c.MaxConns, MaxInFlight: c.MaxInFlight,
		Multiplex:   c.Multiplex,
		LongPollMax: c.LongPollMax, PopTimeout: all.PopTimeout, DrainDelay: c.DrainDelay, DrainTime: c.DrainTime, CellKey: key, Brokers: brokers,
	}
	if err := c.Edge.Apply(&cfg); err != nil {
		return nil, nil, usageError{err}
	}
	g, err := proxy.New(proxy.Options{
		Log: log, Book: book, Verifier: verifier, Metrics: reg, Fleet: fleet, Peers: store, Months: store, Shelf: shelf, Tracer: tracer,
		Config: cfg,
	})
	if err != nil {
		return nil, nil, usageError{err}
	}
	book.OnChange(func(old, new *plans.Snapshot) {
		for _, cluster := range old.Clusters() {
			if new.ClusterByID(cluster.ID) == nil {
				g.Gate().Forget(cluster.ID)
			}
		}
	})
	ctx, cancel := context.WithTimeout(ctx, databaseLook)
	defer cancel()
	if err := book.Load(ctx); err != nil {
		return nil, nil, fmt.Errorf("postgres.control_dsn: %w", err)
	}
	return g, book, nil
}

// origin names the database of a pool by where it is, without the account.
func origin(pool *pgxpool.Pool) string {
	at := pool.Config().ConnConfig
	hosts := []string{net.JoinHostPort(at.Host, strconv.Itoa(int(at.Port)))}
	for _, other := range at.Fallbacks {
		hosts = append(hosts, net.JoinHostPort(other.Host, strconv.Itoa(int(other.Port))))
	}
	slices.Sort(hosts)
	return strings.Join(slices.Compact(hosts), ",") + "/" + at.Database
}

// stderrLogger is the log of a part that runs by itself; flush writes out its last lines.
func (in *invocation) stderrLogger(c *config.Config) (log *slog.Logger, flush func(), err error) {
	lines := obs.NewBuffer(in.stderr)
	if log, err = obs.NewLogger(lines, c.LogFormat, c.LogLevel); err != nil {
		return nil, nil, usageError{err}
	}
	warn(c, log)
	// An error of the last write has nobody left to be told.
	return log, func() { _ = lines.Flush() }, nil
}

// warn names the variables of the existing system that are set for nothing.
func warn(c *config.Config, log *slog.Logger) {
	for _, v := range c.Inert {
		log.Warn("ignoring a Queen variable that has no effect here", "variable", v.Name, "instead", v.Instead)
	}
}

// tracer returns the tracer of a part, nil when there are no traces.
func newTracer(c *config.Otel, log *slog.Logger, part string, reg prometheus.Registerer) (*tracing.Tracer, error) {
	cfg, err := c.Options(part)
	if err != nil {
		return nil, usageError{err}
	}
	t, err := tracing.New(log.With("part", "tracing"), cfg, prometheus.WrapRegistererWith(prometheus.Labels{"part": part}, reg))
	if err != nil {
		return nil, usageError{err}
	}
	return t, nil
}
