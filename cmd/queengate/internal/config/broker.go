package config

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"time"
	"unicode"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/janitor"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/cmd/queengate/internal/memory"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/internal/settings/textfile"
	"github.com/queengate/queengate/internal/telemetry/obs"
	"github.com/queengate/queengate/wire"
)

// Broker holds the broker section.
type Broker struct {
	Addr             string
	Socket           string
	Cell             string
	CellKeys         []string
	Tenancy          bool
	Anonymous        bool
	MaxBodyBytes     int
	MaxParked        int
	MaxPendingBytes  int64
	WindowBatch      int
	RetryDelay       bool
	SubscriptionMode string
	LeaseAsync       bool
	EncryptionKey    conf.Secret
	ReadKeys         conf.Secret
	Rescue           bool
	Migrate          bool
	TimelineFile     string
	Name             string
	DrainDelay       time.Duration
	DrainTime        time.Duration

	Autopilot          string
	AutopilotBatch     int
	AutopilotDwellPops int

	BundlePartitions int
	SpoolDir         string
	SpoolMaxBytes    int64
	MemoryMB         int
	MemoryLimit      memory.Limit // derived by shareMemory
	DedupCacheMB     int
	LeaseCacheMB     int
	SegmentCacheMB   int
	Ephemeral        broker.EphemeralConfig
	ResponseBudgetMB int
	ResultOrder      string
	GatewayURL       string // set by `up` only

	RetentionInterval    time.Duration
	RetentionBatch       int
	RetentionParallelism int
	CleanupDays          int
	CleanupPartitions    bool
	HistoryDays          int
	TraceDays            int

	JWT JWT
}

func (c *Broker) declare(s *conf.Set) {
	s.Section("broker", "Broker.", "up", "broker")
	s.Addr(&c.Addr, "addr", "Listen address of the broker.", conf.Accepts("host:port"), conf.Flag("broker"),
		address("PORT", "QUEEN_BIND_ADDR", "6632"))
	s.String(&c.Socket, "socket", "Additional Unix socket, which gateways on the same machine reach as unix:PATH. `up` uses broker.sock in the data folder.")
	conf.Int(s, &c.MaxBodyBytes, "max_body_bytes", "Largest request body that the broker accepts.", 1<<10, 1<<30, conf.Env("QUEEN_MAX_BODY_BYTES"))
	conf.Int(s, &c.MaxParked, "max_parked", "Maximum number of waiting long polls; beyond it, polls of the tenant with the most get 503 broker_overloaded.", 1, 10_000_000)
	conf.Int(s, &c.MaxPendingBytes, "max_pending_bytes", "Maximum bytes of pushes waiting for the database. One tenant may use half, two a third each, and so on.", 1<<20, 1<<40)
	conf.Int(s, &c.WindowBatch, "window_batch", "A queue's windowBuffer delay ends early once a partition has this many messages waiting.", 1, 1_000_000, conf.Env("QUEEN_HOTLIST_WINDOW_BATCH"))
	s.Enum(&c.ResultOrder, "transaction_result_order", "Order of the results of a transaction: pushes before acks, or request order as in Queen.", []string{"pushes_first", "request"})
	s.Bool(&c.RetryDelay, "enforce_retry_delay", "Turn the retryDelay of a configure call into a fixed backoff.")
	s.Enum(&c.SubscriptionMode, "subscription_mode", "Default start of a new consumer group: new messages only, or all retained ones.", []string{"new", "all"}, conf.EnvFunc(subscriptionMode, "DEFAULT_SUBSCRIPTION_MODE"))
	s.Bool(&c.LeaseAsync, "lease_async_commit",
		"Grant leases without waiting for the disk: faster, but a crash of the database may let two workers overlap on a batch.")
	s.String(&c.Name, "name", "Name of this broker in the metrics history; defaults to the host name.", conf.Env("QUEEN_SERVER_ID"))
	s.String(&c.TimelineFile, "timeline_file", "File that records the highest PostgreSQL timeline seen, so that a restarted broker refuses a replaced primary. Defaults to timelines in the spool folder; without a spool it is kept in memory.")
	s.Bool(&c.Migrate, "migrate", "Bring the schema of the database up to date at the start; `up` always does.", conf.Env("QUEEN_APPLY_SCHEMA"))
	s.Duration(&c.DrainTime, "drain_time", "Time for requests in flight to finish at shutdown.", time.Second, drainBudget)
	s.Check(func() error { return checkDrain("broker", c.DrainDelay, c.DrainTime) })

	s.Section("broker", "Broker: encryption at rest. Queues with `encryptionEnabled` store their payloads encrypted; without a key, the option and pushes to such queues are refused. `up` creates a key in its data folder.", "up", "broker")
	s.Secret(&c.EncryptionKey, "encryption_key", "Key that encrypts and decrypts payloads, 64 hexadecimal digits (openssl rand -hex 32).", conf.Env("QUEEN_ENCRYPTION_KEY"))
	s.Secret(&c.ReadKeys, "encryption_read_keys", "Additional keys that only decrypt, separated by commas or white space; for rotation.")
	s.Check(func() error { _, err := c.Keyring(); return err })

	s.Section("broker", "Broker: pop autopilot.", "up", "broker")
	s.Enum(&c.Autopilot, "autopilot", "Whether the broker chooses batch and partitions for a pop that asks it to; shadow only counts what it would choose.", []string{"on", "shadow", "off"}, conf.EnvFunc(autopilot, "QUEEN_POP_AUTOPILOT"))
	conf.Int(s, &c.AutopilotBatch, "autopilot_batch", "Batch size that the autopilot chooses for a pop.", 1, 10_000, conf.Env("QUEEN_POP_AUTOPILOT_BATCH"))
	conf.Int(s, &c.AutopilotDwellPops, "autopilot_dwell_pops", "Claims observed per group before the autopilot chooses more than one partition.", 1, 1_000_000, conf.Env("QUEEN_POP_AUTOPILOT_DWELL_POPS"))

	s.Section("broker", "Broker: spool. It buffers pushes on disk during a database outage or maintenance.", "up", "broker")
	s.String(&c.SpoolDir, "spool_dir", "Spool folder, one per broker, on a persistent disk. Without it pushes are refused while the database is unavailable. `up` uses spool in the data folder.", conf.Env("FILE_BUFFER_DIR"))
	conf.Int(s, &c.SpoolMaxBytes, "spool_max_bytes", "Maximum size of the spool; pushes beyond it fail.", 1<<20, 1<<50)

	s.Section("broker", "Broker: memory.", "up", "broker")
	conf.Int(s, &c.BundlePartitions, "bundle_partitions", "Maximum number of partitions that one push statement writes.", 1, 4096, conf.Env("QUEEN_V2_BUNDLE_MAX"))
	declareMemory(s, c)
	declareEphemeral(s, &c.Ephemeral)
	conf.Int(s, &c.ResponseBudgetMB, "response_budget_mb", "MiB of payload being read and sent to clients at once, shared fairly among tenants. Readers beyond it wait.", 1, 1<<20)

	s.Section("broker", "Broker: retention. It runs on one broker of a cell at a time.", "up", "broker")
	s.Duration(&c.RetentionInterval, "retention_interval", "Shortest interval between retention runs.", janitor.MinInterval, janitor.MaxInterval, milliseconds("RETENTION_INTERVAL", janitor.MinInterval))
	conf.Int(s, &c.RetentionBatch, "retention_batch_size", "Rows that one retention step removes from a partition.", 1, janitor.MaxBatchSize, conf.Env("RETENTION_BATCH_SIZE"))
	conf.Int(s, &c.RetentionParallelism, "retention_parallelism", "Concurrent retention steps; each uses a database connection. Retention that is behind adds steps up to an eighth of the pool.", 1, janitor.MaxParallelism, conf.Env("RETENTION_PARALLELISM"))
	s.Bool(&c.CleanupPartitions, "partition_cleanup", "Delete empty partitions that have been idle for broker.partition_cleanup_days.", conf.Env("QUEEN_PARTITION_CLEANUP_ENABLED"))
	conf.Int(s, &c.CleanupDays, "partition_cleanup_days", "Days that an empty partition must be idle before broker.partition_cleanup deletes it.", 1, janitor.MaxDays, conf.Env("PARTITION_CLEANUP_DAYS"))
	conf.Int(s, &c.HistoryDays, "history_days", "Days of throughput and retention history to keep.", 2, janitor.MaxDays, atLeast("METRICS_RETENTION_DAYS", 2))
	conf.Int(s, &c.TraceDays, "trace_days", "Days of message trace events to keep.", 1, janitor.MaxDays)

	declareInert(s)

	s.Section("broker", "Broker: rolling restarts.", "broker")
	s.Duration(&c.DrainDelay, "drain_delay", "How long readiness fails before shutdown begins; gateways switch brokers within 1.5 s.", 0, 5*time.Minute)

	s.Section("broker", "Broker: rescue cells.", "broker")
	s.Bool(&c.Rescue, "rescue", "The database is a restored backup from which clusters are rescued. Retention, timers and bulk replays do not run, and no cluster can be moved or imported into the cell.")

	s.Section("broker", "Broker: trust. `up` configures it automatically.", "broker")
	s.Bool(&c.Tenancy, "tenancy", "Take the tenant of a request from the gateway's signed token. "+
		"When off, the broker serves one tenant: with tokens, or on loopback without credentials.")
	s.Bool(&c.Anonymous, "anonymous", "Let a broker without tenancy and tokens listen beyond loopback and answer to any host name. "+
		"Everyone who reaches it has full access.")
	s.String(&c.Cell, "cell", "Slug of the broker's cell.")
	s.List(&c.CellKeys, "cell_keys", "PEM files with the Ed25519 public keys of the gateways (openssl pkey -pubout); two during a rotation.")
	s.Check(func() error {
		if c.Tenancy && len(c.CellKeys) == 0 {
			return errors.New("broker.cell_keys is empty: want at least one file with a public key while broker.tenancy is on")
		}
		return nil
	})
	c.JWT.declare(s)
	s.Check(func() error {
		if c.Tenancy && c.JWT.Enabled == conf.On {
			return errors.New("broker.jwt_enabled and broker.tenancy exclude each other: want broker.tenancy off for clients of the broker's own, " +
				"or clients that come through a gateway, which checks their credentials")
		}
		return nil
	})
	s.Check(func() error {
		_, err := c.JWT.Options(nil, c.Tenancy)
		return errors.Join(err, c.checkExposure())
	})
}

// checkExposure refuses a broker that would serve other machines without credentials, unless the operator asks for that.
func (c *Broker) checkExposure() error {
	host, _, _ := net.SplitHostPort(c.Addr) // already validated
	switch {
	case c.Addr == "":
		return errors.New("broker.addr = off: a broker needs a TCP address; write `broker.addr: 127.0.0.1:6632` to keep it on this machine")
	case c.Tenancy, c.JWT.required(c.Tenancy), c.Anonymous, parse.IsLoopback(host):
		return nil
	}
	return fmt.Errorf("broker.addr = %s would serve other machines without credentials: "+
		"configure tokens with broker.jwt_secret, broker.jwt_public_key or broker.jwt_jwks_url, "+
		"listen on 127.0.0.1 (QUEEN_BIND_ADDR=127.0.0.1 beside PORT), "+
		"or write `broker.anonymous: true` (QUEENGATE_BROKER_ANONYMOUS=true)", c.Addr)
}

// TimelinePath returns the file that records the highest PostgreSQL timeline seen, or "" if there is none.
func (c *Broker) TimelinePath() string {
	if c.TimelineFile == "" && c.SpoolDir != "" {
		return filepath.Join(c.SpoolDir, "timelines")
	}
	return c.TimelineFile
}

// Keyring returns the keys of payloads at rest, nil when none is configured. Errors never quote a key.
func (c *Broker) Keyring() (*seal.Ring, error) {
	var errs []error
	parseKey := func(setting, text string) *seal.Key {
		k, err := seal.ParseKey(text)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s = redacted: %w", setting, err))
		}
		return k
	}
	var active *seal.Key
	if c.EncryptionKey != "" {
		active = parseKey("broker.encryption_key", strings.TrimSpace(c.EncryptionKey.Reveal()))
	}
	var more []*seal.Key
	for i, text := range strings.FieldsFunc(c.ReadKeys.Reveal(), func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
		more = append(more, parseKey(fmt.Sprintf("broker.encryption_read_keys[%d]", i), text))
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	if active == nil && len(more) == 0 {
		return nil, nil
	}
	return seal.NewRing(active, more...), nil
}

// ReadCellKeys reads the gateways' public keys, by key id. A file may hold several.
func (c *Broker) ReadCellKeys() (map[string]ed25519.PublicKey, error) {
	byID := map[string]ed25519.PublicKey{}
	var errs []error
	for _, name := range c.CellKeys {
		text, err := textfile.Read(name)
		if err != nil {
			errs = append(errs, fmt.Errorf("broker.cell_keys: %w", err))
			continue
		}
		keys, err := datadir.ParseCellPublicKeys(text)
		if err != nil {
			errs = append(errs, fmt.Errorf("broker.cell_keys: %s: %w", name, err))
		}
		for _, key := range keys {
			byID[wire.KeyID(key)] = key
		}
	}
	return byID, errors.Join(errs...)
}

// BrokerOptions converts the settings of a broker. The caller adds the gateways' keys.
func (c *Config) BrokerOptions(log *slog.Logger) (broker.Config, error) {
	b := &c.Broker
	clients, jwtErr := b.JWT.Options(log, b.Tenancy)
	keyring, keyErr := b.Keyring()
	return broker.Config{
		Version: obs.Version(), Tenancy: b.Tenancy, Cell: b.Cell, JWT: clients, Anonymous: b.Anonymous,
		MaxBodyBytes: b.MaxBodyBytes, MaxParked: b.MaxParked, DrainDelay: b.DrainDelay, DrainTimeout: b.DrainTime,
		EnforceRetryDelay: b.RetryDelay, SubscriptionMode: b.SubscriptionMode,
		WindowFull: b.WindowBatch, PopTimeout: c.PopTimeout, Hostname: b.Name,
		Autopilot: b.Autopilot, AutopilotBatch: b.AutopilotBatch, AutopilotDwellPops: b.AutopilotDwellPops,
		GroupCommit: groupcommit.Config{
			MaxPendingBytes: b.MaxPendingBytes, MaxBundlePartitions: b.BundlePartitions,
			DedupCacheBytes: mebibytes(b.DedupCacheMB),
		},
		LeaseCacheBytes: mebibytes(b.LeaseCacheMB), SegmentCacheBytes: mebibytes(b.SegmentCacheMB),
		HistoryKeep: time.Duration(b.HistoryDays) * 24 * time.Hour, TraceKeep: time.Duration(b.TraceDays) * 24 * time.Hour,
		Encryption: keyring, Ephemeral: b.Ephemeral, Rescue: b.Rescue,

		ResponseBudgetBytes: mebibytes(b.ResponseBudgetMB), ResultsInRequestOrder: b.ResultOrder == "request", GatewayURL: b.GatewayURL,
		Janitor: janitor.Config{
			Interval: b.RetentionInterval, BatchSize: b.RetentionBatch, Parallelism: b.RetentionParallelism,
			CleanupDays: b.CleanupDays, KeepPartitions: !b.CleanupPartitions,
		},
	}, errors.Join(jwtErr, keyErr)
}
