package broker

import (
	"cmp"
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/janitor"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/wire"
)

// DefaultTenant owns everything while tenancy is off.
var DefaultTenant = uuid.MustParse("00000000-0000-0000-0000-000000000001")

// Config holds a broker's settings. Zero values take the defaults shown.
type Config struct {
	Addr    string // listen address, ":6632"; ignored if Deps.Listener is set
	Version string // shown by /health

	// Tenancy makes the broker take a request's tenant only from the gateway's signed token. Without it, every request
	// belongs to DefaultTenant and the tenant header is ignored.
	Tenancy bool
	Cell    string                       // slug of the cell: the audience of tokens
	Keys    map[string]ed25519.PublicKey // by wire.KeyID; two during a rotation

	// JWT authenticates clients that connect without a gateway; nil: no client tokens. It excludes Tenancy, because a
	// broker must not trust both the gateways and every holder of an issuer's token.
	JWT *JWT

	// Anonymous lets a broker without Tenancy and JWT serve other machines. Otherwise it answers only to localhost and IP addresses.
	Anonymous bool

	MaxBodyBytes     int           // 64 MiB; above it 413
	MaxParked        int           // 50,000 parked polls; above it 503 broker_overloaded
	WindowFull       int           // 100: so many messages in a partition end its windowBuffer early
	PopTimeout       time.Duration // 30 s: the timeout of a long poll that names none
	MaxPopMessages   int           // 10,000: the most messages in one response
	ReadTimeout      time.Duration // 60 s for the headers and body of one request
	WriteTimeout     time.Duration // 60 s for one response
	IdleTimeout      time.Duration // 120 s between two requests
	WorkerIdleTime   time.Duration // 3 s until an idle HTTP worker ends; their cleanup outlives Run by up to this time
	DrainDelay       time.Duration // 0: how long readiness fails before the drain begins, for load balancers
	DrainTimeout     time.Duration // 20 s for requests in flight
	drainArrival     time.Duration // 5 s of that for requests that are still being received
	Hostname         string        // identifies the process in the metrics history; the machine's name
	HistoryKeep      time.Duration // how long the metrics history is kept; 90 days
	TraceKeep        time.Duration // how long trace events are kept; 90 days
	SubscriptionMode string        // of a group's first pop that names none: "new" (default) or "all"

	// EnforceRetryDelay makes configure turn a request's retryDelay into a fixed backoff, to match Queen 2.6. It is off by
	// default because programs written for earlier releases send retryDelay and get immediate retries.
	EnforceRetryDelay bool

	// Encryption holds the keys for payloads at rest; nil: none. Without an active key, pushes to encrypted queues are
	// refused.
	Encryption *seal.Ring

	Autopilot          string // sizes pops that leave it to the broker: "on" (default), "shadow" (only counts its choices) or "off"
	AutopilotBatch     int    // 100: the batch size that it chooses
	AutopilotDwellPops int    // 16: claims of a group before it chooses more than one partition

	Ephemeral         EphemeralConfig
	GroupCommit       groupcommit.Config
	Janitor           janitor.Config // its HistoryKeep is replaced by the one above
	redrivePause      time.Duration  // 1 s: first backoff after the database rolls back a redrive step
	SegmentCacheBytes int64          // 64 MiB of decoded segments; negative: no cache
	LeaseCacheBytes   int64          // 64 MiB for the offsets delivered under each lease; negative: no cache

	ResponseBudgetBytes int64         // 128 MiB of payload being read and sent at once, shared among tenants
	cores               int           // assumed by fair scheduling; the cores of this process
	responseWait        time.Duration // 15 s to wait for response memory: half of a gateway's timeout

	// ResultsInRequestOrder lists the results of a transaction as its operations were sent, instead of pushes first.
	ResultsInRequestOrder bool

	// Rescue marks the database as a restored backup, whose data must stay as it is. The broker then applies no retention,
	// deletes no expired keys, fires no timers and runs no redrives.
	Rescue bool

	// GatewayURL is shown to clients that bypass the gateways of a broker with Tenancy; "": no address is shown.
	GatewayURL string
}

func (c Config) withDefaults() Config {
	c.Addr = cmp.Or(c.Addr, ":6632")
	c.MaxBodyBytes = cmp.Or(c.MaxBodyBytes, 64<<20)
	c.MaxParked = cmp.Or(c.MaxParked, 50_000)
	c.MaxPopMessages = cmp.Or(c.MaxPopMessages, 10_000)
	c.WindowFull = cmp.Or(c.WindowFull, 100)
	c.PopTimeout = cmp.Or(c.PopTimeout, wire.DefaultTimeout)
	c.Autopilot = cmp.Or(c.Autopilot, autopilotOn)
	c.AutopilotBatch = cmp.Or(c.AutopilotBatch, 100)
	c.AutopilotDwellPops = cmp.Or(c.AutopilotDwellPops, 16)
	c.ReadTimeout = cmp.Or(c.ReadTimeout, time.Minute)
	c.WriteTimeout = cmp.Or(c.WriteTimeout, time.Minute)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, 2*time.Minute)
	c.WorkerIdleTime = cmp.Or(c.WorkerIdleTime, 3*time.Second)
	c.DrainTimeout = cmp.Or(c.DrainTimeout, 20*time.Second)
	c.drainArrival = cmp.Or(c.drainArrival, 5*time.Second)
	c.SubscriptionMode = cmp.Or(c.SubscriptionMode, "new")
	c.HistoryKeep = cmp.Or(c.HistoryKeep, 90*24*time.Hour)
	c.TraceKeep = cmp.Or(c.TraceKeep, 90*24*time.Hour)
	if c.Hostname == "" {
		c.Hostname = "localhost"
		if name, err := os.Hostname(); err == nil {
			c.Hostname = name
		}
	}
	c.ResponseBudgetBytes = cmp.Or(c.ResponseBudgetBytes, 128<<20)
	c.responseWait = cmp.Or(c.responseWait, 15*time.Second)
	c.cores = cmp.Or(c.cores, usableCores())
	c.redrivePause = cmp.Or(c.redrivePause, time.Second)
	c.SegmentCacheBytes = cmp.Or(c.SegmentCacheBytes, 64<<20)
	c.LeaseCacheBytes = cmp.Or(c.LeaseCacheBytes, 64<<20)
	return c
}

// Validate returns all problems of the configuration, joined.
func (c Config) Validate() error {
	c = c.withDefaults()
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	check(!c.Tenancy || len(c.Keys) > 0, "broker.keys: tenancy needs at least one public key of the gateways")
	check(!c.Tenancy || c.JWT == nil, "broker.jwt and broker.tenancy exclude each other: behind gateways the gateway checks the clients' credentials; for clients of its own a broker needs tenancy off")
	check(!c.Tenancy || c.Cell != "", "broker.cell: tenancy needs the name of the cell")
	for id, k := range c.Keys {
		check(len(k) == ed25519.PublicKeySize, "broker.keys[%s]: %d bytes, want %d", id, len(k), ed25519.PublicKeySize)
	}
	if c.JWT != nil {
		errs = append(errs, c.JWT.validate())
	}
	check(c.MaxBodyBytes >= 1024, "broker.max_body_bytes = %d: want at least 1024", c.MaxBodyBytes)
	check(c.ResponseBudgetBytes >= 1<<20, "broker.response_budget_mb: %d bytes, want at least 1 MiB", c.ResponseBudgetBytes)
	check(c.MaxParked >= 1, "broker.max_parked = %d: want at least 1", c.MaxParked)
	check(c.PopTimeout >= 0, "broker.pop_timeout = %v: want 0 or more", c.PopTimeout)
	check(c.Autopilot == autopilotOn || c.Autopilot == autopilotShadow || c.Autopilot == autopilotOff, "broker.autopilot = %q: want on, shadow or off", c.Autopilot)
	check(c.AutopilotBatch >= 1, "broker.autopilot_batch = %d: want at least 1", c.AutopilotBatch)
	check(c.AutopilotDwellPops >= 1, "broker.autopilot_dwell_pops = %d: want at least 1", c.AutopilotDwellPops)
	check(c.MaxPopMessages >= 1, "broker.max_pop_messages = %d: want at least 1", c.MaxPopMessages)
	check(c.WindowFull >= 1, "broker.window_batch = %d: want at least 1", c.WindowFull)
	check(c.SubscriptionMode == "new" || c.SubscriptionMode == "all", "broker.subscription_mode = %q: want new or all", c.SubscriptionMode)
	check(c.HistoryKeep >= 24*time.Hour, "broker.history_keep = %v: want at least a day", c.HistoryKeep)
	check(c.TraceKeep >= 24*time.Hour, "broker.trace_keep = %v: want at least a day", c.TraceKeep)
	check(c.DrainDelay >= 0, "broker.drain_delay = %v: want 0 or more", c.DrainDelay)
	return errors.Join(append(errs, c.Janitor.Validate())...)
}
