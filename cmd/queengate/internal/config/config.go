// Package config declares the settings of the queengate command, one file per section. Each file holds the section's
// type, help texts and validation, and converts the values to the options of the package that uses them. Only
// CheckDatabaseTLS opens connections. docs/reference/config.md is generated from the help texts (make generate).
package config

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/plans"
)

// Options is every setting of the program. A command reads the sections that name it.
type Config struct {
	Data string

	HTTP, HTTPS, Ops string

	LogLevel, LogFormat string

	Postgres         Database
	Control          Database
	BrokerPool       int32
	ControlPool      int32
	StatementTimeout time.Duration
	PopTimeout       time.Duration
	Redis            conf.Secret
	Quota            Quota

	TLSCert, TLSKey string
	TLSPairs        []string
	ACME            ACME
	Webhooks        Webhooks

	Gateway Gateway
	Kafka   Kafka
	Broker  Broker
	Mesh    Mesh
	Otel    Otel
	Admin   string
	Login   Login

	Inert []conf.Inert // Queen variables that are set but have no effect
}

// defaults returns the values that apply when no flag, variable or file sets another.
func defaults() *Config {
	return &Config{
		HTTP: "127.0.0.1:8080", HTTPS: "127.0.0.1:8443", Ops: "127.0.0.1:9090",
		LogLevel: "info", LogFormat: "json", BrokerPool: 32, ControlPool: 8,
		Postgres: Database{TLS: tlsAddressed}, Control: Database{TLS: tlsAddressed},
		StatementTimeout: 30 * time.Second, PopTimeout: 30 * time.Second,
		Quota: Quota{Mode: ModeAuto, Budget: 25 * time.Millisecond, Fleet: 1},
		Gateway: Gateway{
			SharedHosts: []string{"localhost", "127.0.0.1", "::1"}, MaxBodyBytes: 16 << 20, MaxConns: 50_000, MaxInFlight: 1024,
			LongPollMax: 90 * time.Second, DrainDelay: defaultDrainDelay, DrainTime: 25 * time.Second, IssuerRefresh: 15 * time.Minute, IssuerMaxAge: 24 * time.Hour,
			BookMaxAge: plans.DefaultMaxAge, WipeSettle: 3 * time.Minute, Edge: defaultEdge, Metering: true, Multiplex: true,
		},
		Broker: Broker{
			Addr: "127.0.0.1:6632", Cell: "local", Tenancy: true, MaxBodyBytes: 64 << 20, MaxParked: 50_000,
			MaxPendingBytes: 256 << 20, WindowBatch: 100,
			SubscriptionMode: "new", DrainDelay: defaultDrainDelay, DrainTime: 20 * time.Second,
			Autopilot: "on", AutopilotBatch: 100, AutopilotDwellPops: 16,
			SpoolMaxBytes: 1 << 30, BundlePartitions: 256,
			MemoryMB: 380, DedupCacheMB: shareOfMemory, LeaseCacheMB: shareOfMemory, SegmentCacheMB: shareOfMemory,
			ResponseBudgetMB: 128, ResultOrder: "pushes_first", Ephemeral: broker.EphemeralConfig{}.WithDefaults(),
			RetentionInterval: 5 * time.Second, RetentionBatch: 1000, RetentionParallelism: 1, CleanupDays: 30, CleanupPartitions: true, HistoryDays: 90, TraceDays: 90,
			JWT: defaultJWT(),
		},
		ACME:     defaultACME(),
		Webhooks: Webhooks{CheckInterval: 15 * time.Second},
		Otel:     defaultOtel(), Login: defaultLogin(),
		Mesh: Mesh{Addr: "127.0.0.1:6633", Heartbeat: time.Second, Dead: 5 * time.Second},
	}
}

// DataOff is the value of data for a gateway without a data folder.
const DataOff = "off"

// DataDir returns the data folder: the configured one, else /var/lib/queengate for root and ./data for other users.
func (c *Config) DataDir() string {
	switch {
	case c.Data != "" && c.Data != DataOff:
		return c.Data
	case os.Geteuid() == 0:
		return "/var/lib/queengate"
	}
	return "data"
}

// settings binds every setting to its field of c. The order of the sections is that of the reference page.
func settings(c *Config) *conf.Set {
	s := &conf.Set{}

	s.Section("", "State.", "up", "gateway", "operator-token", "reconcile", "export", "import", "encrypt-values", "discard-unreadable")
	s.String(&c.Data, "data", "Data folder, one per process. `up` defaults to ./data, or /var/lib/queengate for root. "+
		"`gateway` requires one for unsaved usage and for what it needs to start without the control database or Redis. "+
		"A gateway with off keeps these in memory, and loses them in a crash.", conf.Flag("data"))
	s.CheckFor("gateway", func() error {
		if c.Data == "" {
			return errors.New("data is missing: write `data: /var/lib/queengate/gateway` (QUEENGATE_DATA), a folder for this gateway alone, " +
				"or `data: off` to lose unsaved usage in a crash")
		}
		return nil
	})
	s.CheckFor("up", func() error {
		if c.Data == DataOff {
			return errors.New("data = off: `up` needs a folder; remove the setting, or write `data: ./off` for a folder of that name")
		}
		return nil
	})

	s.Section("", "Client addresses.", "up", "gateway")
	s.Addr(&c.HTTP, "http", "Listen address for plain HTTP.", conf.Flag("http"), address("QUEEN_PROXY_PORT", "QUEEN_PROXY_BIND_ADDR", "6711"))
	s.Addr(&c.HTTPS, "https", "Listen address for HTTPS; `gateway` uses it once it has a certificate.", conf.Flag("https"))

	s.Section("", "Operators' port. It serves /metrics, /livez, /readyz and /healthz without credentials: for a private network only.", "up", "gateway", "broker", "probe")
	s.Addr(&c.Ops, "ops", "Listen address of the operators' port.", conf.Flag("ops"))

	s.Section("log", "Log.", "up", "gateway", "broker")
	s.Enum(&c.LogLevel, "level", "Minimum log level; info logs every request. `up` writes log/queengate.log in the data folder and also prints warnings. Lines below warn are buffered for up to 50 ms.",
		[]string{"debug", "info", "warn", "error"}, conf.EnvFunc(logLevel, "LOG_LEVEL"))
	s.Enum(&c.LogFormat, "format", "Format of log lines.", []string{"json", "text"}, conf.EnvFunc(logFormat, "QUEEN_LOG_JSON"))

	c.declarePostgres(s)

	s.Section("pop", "Polls.", "up", "gateway", "broker")
	s.Duration(&c.PopTimeout, "timeout", "How long a long poll waits if the request has no timeout parameter.", time.Millisecond, 10*time.Minute, milliseconds("POP_DEFAULT_TIMEOUT_MS", time.Millisecond), milliseconds("DEFAULT_TIMEOUT", time.Millisecond))

	c.declareQuota(s)
	c.declareTLS(s)
	c.declareACME(s)
	c.Gateway.declare(s)
	c.Kafka.declare(s)
	c.declareAdmin(s)
	c.Webhooks.declare(s)
	c.declareLogin(s)
	c.Broker.declare(s)
	c.Mesh.declare(s)
	c.Otel.declare(s)
	return s
}

// StopBudget limits the whole shutdown: the longest drains, the checkpoint of a private PostgreSQL, and a margin.
const StopBudget = 90 * time.Second

// drainBudget is the part of StopBudget that draining requests may take.
const drainBudget = StopBudget - 10*time.Second

// defaultDrainDelay lets responses close the busy connections, so that none is closed under a request.
const defaultDrainDelay = 2 * time.Second

// checkDrain refuses a drain that StopBudget would cut short. part is the section of the settings.
func checkDrain(part string, delay, drain time.Duration) error {
	if delay+drain > drainBudget {
		return fmt.Errorf("%s.drain_delay + %[1]s.drain_time = %v: want at most %v, the process ends soon after", part, delay+drain, drainBudget)
	}
	return nil
}

// New returns the default settings, and the set that loads other values into them and describes them.
func New() (*Config, *conf.Set) {
	c := defaults()
	return c, settings(c)
}
