package main

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/cell"
	"github.com/queengate/queengate/cmd/queengate/internal/run"
	"github.com/queengate/queengate/dashboard"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/internal/pg/embedpg"
	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/internal/telemetry/obs"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/tls"
	"github.com/queengate/queengate/wire"
)

// demoCell is the cell of `up`: its one broker and its one database.
const demoCell = "local"

// The slugs of its demo tenant and cluster.
const (
	demoTenant  = "demo"
	demoCluster = "demo"
)

// readyBudget is how long the components may take to become healthy.
const readyBudget = 30 * time.Second

// up is a process that runs a gateway, a broker and, unless postgres.dsn is set, PostgreSQL.
type up struct {
	*process
	dir     *datadir.Dir
	creds   *credentials
	socket  net.Listener // the broker's Unix socket; optional
	private bool         // PostgreSQL was started by this process
}

// runUp runs everything on this machine until ctx ends.
func runUp(ctx context.Context, in *invocation) (ended error) {
	began := time.Now()
	c, err := in.load(nil)
	if err != nil {
		return err
	}
	defer func() { ended = explainFullDisk(ended, c.DataDir()) }()
	dir, err := datadir.Open(c.DataDir())
	if err != nil {
		return err
	}
	defer dir.Close()
	log, closeLog, err := in.fileLogger(c, dir)
	if err != nil {
		return err
	}
	defer closeLog()
	checkDescriptors(log, slog.LevelInfo, "gateway.max_conns", c.Gateway.MaxConns) // no warning on a development machine
	u := &up{process: newProcess(log, c), dir: dir}
	defer func() { ended = errors.Join(ended, u.close()) }()
	if u.creds, err = readCredentials(dir); err != nil {
		return err
	}
	// Ports first: a port in use is the most common reason not to start, and the quickest to find.
	if err := u.openPorts(ctx); err != nil {
		return err
	}
	if err := u.startPostgres(ctx); err != nil {
		return err
	}
	if err := u.addComponents(ctx); err != nil {
		return err
	}
	u.group.Add("announcement", run.Func(func(ctx context.Context) error {
		if err := untilHealthy(ctx, u.health); err != nil {
			return err
		}
		u.describe()
		if err := u.creds.write(dir); err != nil {
			return err
		}
		log.Info("ready", "dur_ms", time.Since(began).Milliseconds())
		var contexts string
		if !strings.HasSuffix(c.HTTP, ":0") { // a port that the system chose belongs to a test, and changes with each start
			contexts = saveFirstContext(u.creds)
		}
		printBanner(in.stdout, dir, u.creds, contexts, time.Since(began))
		<-ctx.Done()
		return nil
	}))
	err = u.run(ctx)
	log.Info("stopped", "err", err)
	return err
}

// addComponents prepares the databases and the demo tenant, and adds the broker and the gateway.
func (u *up) addComponents(ctx context.Context) error {
	c := u.config
	c.Broker.Cell, c.Broker.Tenancy, c.Broker.Migrate = demoCell, true, true
	c.Broker.JWT.Enabled = conf.Off // clients use the gateway
	c.Broker.DrainDelay = 0         // the only gateway stops before the broker
	c.Broker.GatewayURL = u.url("http", "http")
	c.Broker.SpoolDir = cmp.Or(c.Broker.SpoolDir, u.dir.Path("spool"))

	// The queue database comes first: it refuses a replaced primary before anything is written to it.
	queues, err := u.openQueueDatabase(ctx)
	if err != nil {
		return err
	}
	if err := queues.Prepare(ctx); err != nil {
		return fmt.Errorf("postgres.dsn: %w", err)
	}
	if u.private {
		u.group.Add("disk space", watchDiskSpace(u.dir.Path("postgres"), queues.Watch))
	}
	control, err := u.prepareControlDatabase(ctx)
	if err != nil {
		return err
	}
	if err := checkCellDatabase(ctx, control, queues.identity.ID()); err != nil {
		return err
	}
	key, err := ensureCellKey(ctx, c, u.dir, control)
	if err != nil {
		return err
	}
	if err := ensureEncryptionKey(ctx, u.dir, &c.Broker, queues.Pool); err != nil {
		return err
	}
	certificates, err := u.certificates()
	if err != nil {
		return err
	}
	public := key.Public().(ed25519.PublicKey)
	pipes := netconn.NewPipeListener()
	err = u.addBroker(ctx, brokerOptions{
		log: u.log.With("part", "broker"), keys: map[string]ed25519.PublicKey{wire.KeyID(public): public}, database: queues,
		socket: u.socket, pipes: pipes, databaseReached: true,
	})
	if err != nil {
		return err
	}
	return u.addGateway(ctx, gatewayOptions{
		log: u.log.With("part", "gateway"), key: key, certificates: certificates, pool: control, dir: u.dir,
		inProcess: map[string]func() (net.Conn, error){u.brokerAddress(): pipes.Dial},
	})
}

// brokerAddress is the address by which the gateway knows the broker.
func (u *up) brokerAddress() string {
	if u.socket != nil {
		return u.socket.Addr().String()
	}
	return strings.TrimPrefix(u.url("http", "broker.addr"), "http://")
}

// prepareControlDatabase migrates the control database, and creates the operator and the demo tenant.
func (u *up) prepareControlDatabase(ctx context.Context) (*pgxpool.Pool, error) {
	if err := cell.Migrate(ctx, u.config.ControlDatabase().Conn(), migrations.Gateway); err != nil {
		return nil, err
	}
	control, err := u.openControlDatabase(ctx)
	if err != nil {
		return nil, err
	}
	brokerURL := u.url("http", "broker.addr")
	if err := u.checkCellUnused(ctx, control, brokerURL); err != nil {
		return nil, err
	}
	if err := ensureOperator(ctx, control, u.creds); err != nil {
		return nil, err
	}
	return control, ensureDemo(ctx, control, u.creds, demoCell, brokerURL)
}

// certificates returns the configured certificate files or, without any, a local CA.
func (u *up) certificates() (*tls.Sources, error) {
	if u.config.HTTPS == "" {
		return new(tls.Sources), nil
	}
	sources, err := u.config.ReadCertificates(u.log)
	if err != nil || len(sources.Files) > 0 {
		return sources, err
	}
	folder, err := u.dir.Sub("tls")
	if err != nil {
		return nil, err
	}
	local, err := tls.OpenLocal(u.log.With("part", "tls"), folder, time.Now)
	if err != nil {
		return nil, err
	}
	u.creds.CAFile, sources.Local = local.CAFile(), local
	return sources, nil
}

// openPorts opens all listeners, and reports every failure at once.
func (u *up) openPorts(ctx context.Context) error {
	c := u.config
	if c.HTTP == "" || c.Broker.Addr == "" {
		return usageError{errors.New("http = off or broker.addr = off: `up` needs both")}
	}
	var errs []error
	for _, l := range []struct{ key, addr string }{
		{"http", c.HTTP}, {"https", c.HTTPS}, {"ops", c.Ops}, {"admin.addr", c.Admin}, {"kafka.addr", c.Kafka.Addr}, {"broker.addr", c.Broker.Addr},
	} {
		_, err := u.listen(ctx, l.key, l.addr)
		errs = append(errs, err)
	}
	return errors.Join(append(errs, u.listenSocket(ctx))...)
}

// listenSocket opens the broker's socket, which moves and other processes use, and makes it the cell's address. If the
// default path is too long, or contains a list separator, the address stays on loopback TCP.
func (u *up) listenSocket(ctx context.Context) error {
	c := u.config
	path := c.Broker.Socket
	if path == "" {
		path = u.dir.Path("broker.sock")
	}
	path, err := filepath.Abs(path)
	if err != nil {
		return fmt.Errorf("broker.socket: %w", err)
	}
	if c.Broker.Socket == "" && (len(path) > maxSocketPath || strings.ContainsAny(path, ", ")) {
		return nil
	}
	if u.socket, err = listenSocket(ctx, "broker.socket", path); err != nil {
		return err
	}
	c.Gateway.Brokers = []string{demoCell + "=unix:" + path}
	return nil
}

// startPostgres starts the private PostgreSQL unless an address was given.
func (u *up) startPostgres(ctx context.Context) error {
	if u.config.Postgres.DSN != "" {
		return nil
	}
	u.private = true
	server := embedpg.New(u.log.With("part", "postgres"), u.dir)
	if err := server.Start(ctx); err != nil {
		return err
	}
	u.onClose(server.Stop) // for a failed start; otherwise the group has stopped it
	u.config.Postgres.DSN = conf.Secret(server.DSN())
	u.group.Add("postgres", server)
	return nil
}

// checkCellUnused refuses an external database whose cell serves other clusters: this broker would replace theirs.
func (u *up) checkCellUnused(ctx context.Context, control *pgxpool.Pool, brokerURL string) error {
	if u.private {
		return nil
	}
	var at string
	var others int
	err := control.QueryRow(ctx, `SELECT c.base_url, (SELECT count(*) FROM queengate.clusters k WHERE k.cell = c.slug AND k.slug <> $2)
		FROM queengate.cells c WHERE c.slug = $1`, demoCell, demoCluster).Scan(&at, &others)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err != nil:
		return fmt.Errorf("read cell %s: %w", demoCell, err)
	case others > 0 && at != brokerURL && !allRefuse(ctx, at):
		return fmt.Errorf("postgres.dsn: cell %q of this database serves %d other clusters with the brokers at %s, which would be cut off; "+
			"unset it, or run `queengate broker` and `queengate gateway`", demoCell, others, at)
	}
	return nil
}

// checkCellDatabase refuses a queue database other than the cell's. The gateway would never be ready, so queenctl could not accept it.
func checkCellDatabase(ctx context.Context, control *pgxpool.Pool, id string) error {
	var recorded string
	const query = `SELECT coalesce(database_id, $2) FROM queengate.cells WHERE slug = $1`
	if err := control.QueryRow(ctx, query, demoCell, id).Scan(&recorded); err != nil {
		return fmt.Errorf("read cell %s: %w", demoCell, err)
	}
	if recorded != id {
		return fmt.Errorf("postgres.dsn: its database is %s, but cell %s has %s; correct the address, or accept this database by running "+
			"SELECT queengate.set_cell_database('%[2]s', '%[1]s') in the control database", id, demoCell, recorded)
	}
	return nil
}

// allRefuse reports whether every broker address refuses connections, as after a run of `up` on other ports.
func allRefuse(ctx context.Context, brokers string) bool {
	for one := range strings.SplitSeq(brokers, ",") {
		u, err := url.Parse(strings.TrimPrefix(one, "dns+"))
		if err != nil {
			return false
		}
		d := net.Dialer{Timeout: time.Second}
		c, err := d.DialContext(ctx, "tcp", u.Host)
		if err == nil {
			_ = c.Close() // nothing was sent
		}
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return false
		}
	}
	return true
}

// describe completes the credentials with addresses. They use 127.0.0.1: *.localhost does not resolve everywhere.
func (u *up) describe() {
	u.creds.GatewayURL = u.url("http", "http")
	u.creds.GatewayHTTPSURL = u.url("https", "https")
	u.creds.DashboardURL = cmp.Or(u.url("http", "admin.addr"), strings.TrimSuffix(u.config.Login.PublicURL, "/"), u.creds.GatewayURL) + dashboard.Prefix
	u.creds.KafkaAddr = strings.TrimPrefix(u.url("kafka", "kafka.addr"), "kafka://")
	u.creds.OpsURL = u.url("http", "ops")
	u.creds.BrokerURL = u.url("http", "broker.addr")
	u.creds.PostgresDSN = u.config.Postgres.DSN.Reveal()
	u.creds.Cluster, u.creds.ClusterHost = "demo", "demo.localhost"
	if u.creds.GatewayHTTPSURL == "" || u.config.TLSCert != "" || len(u.config.TLSPairs) > 0 {
		u.creds.CAFile = ""
	}
}

// url returns the address at which this machine reaches the listener of a setting, or "" if it is off.
func (u *up) url(scheme, key string) string {
	ln := u.listeners[key]
	if ln == nil {
		return ""
	}
	addr := ln.Addr().(*net.TCPAddr)
	if addr.IP.IsUnspecified() {
		return fmt.Sprintf("%s://127.0.0.1:%d", scheme, addr.Port)
	}
	return scheme + "://" + addr.String()
}

// untilHealthy waits until every health check passes.
func untilHealthy(ctx context.Context, parts map[string]obs.Health) error {
	deadline := time.Now().Add(readyBudget)
	for now := range wait.NowAndEvery(ctx, 5*time.Millisecond) { // health checks can only be polled
		var failing []error
		for name, health := range parts {
			if _, err := health(ctx); err != nil {
				failing = append(failing, fmt.Errorf("%s: %w", name, err))
			}
		}
		if len(failing) == 0 {
			break
		}
		if now.After(deadline) {
			return fmt.Errorf("not ready within %s: %w", readyBudget, errors.Join(failing...))
		}
	}
	return nil
}
