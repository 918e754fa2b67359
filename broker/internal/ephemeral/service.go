// Package ephemeral serves queues that live in a broker's memory.
//
// One broker owns all ephemeral queues of a tenant, under a lease in PostgreSQL, and the others forward to it. Push, pop
// and ack run no SQL. Messages are lost when the owner stops or loses its lease; declared options are stored.
// docs/design/side-stores.md gives the reasons.
package ephemeral

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/singleflight"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/telemetry/metric"
	"github.com/queengate/queengate/wire"
)

// Store keeps owners and declarations.
type Store interface {
	ClaimEphemeral(ctx context.Context, tenant uuid.UUID, self store.EphemeralOwner, ttl time.Duration) (store.EphemeralOwner, store.EphemeralLease, error)
	RenewEphemeral(ctx context.Context, leases []store.EphemeralLease, ttl time.Duration) (map[uuid.UUID]bool, error)
	EphemeralQueues(ctx context.Context, tenant uuid.UUID) ([]wire.EphemeralConfig, error)
	DeclareEphemeral(ctx context.Context, l store.EphemeralLease, c wire.EphemeralConfig) error
	DeleteEphemeral(ctx context.Context, l store.EphemeralLease, queue string) error
}

// Config holds the operator's settings. Zero values take the defaults named.
type Config struct {
	MaxBytes      int64                 // 256 MiB for all tenants, bookkeeping included
	Defaults      wire.EphemeralOptions // 16 MiB, 10,000 messages, reject, leases of 30 s, 5 deliveries
	IdleTime      time.Duration         // 5 min, after which an empty queue is collected
	AdvertiseAddr string                // host:port at which other brokers reach this one; derived from the listener
}

// Deps is what the service takes from its broker.
type Deps struct {
	DB         Store // nil disables the routes
	DBContext  func(tenant uuid.UUID) (context.Context, context.CancelFunc)
	Log        *slog.Logger
	Registry   prometheus.Registerer
	Paused     func() store.Paused
	Tenancy    bool          // memory is shared among tenants
	MaxWaiting int           // pops
	PopTimeout time.Duration // of a waiting pop that names none
}

// Service is the ephemeral queues of one broker. It is safe for concurrent use.
type Service struct {
	deps  Deps
	cfg   Config
	epoch string // identifies this run
	peers *http.Transport

	claims   singleflight.Group
	renewing sync.Mutex    // keeps a renewal from undoing the release by Drain
	draining chan struct{} // closed by Drain

	mu     sync.RWMutex
	owners map[uuid.UUID]owner // nil after Drain

	waitingMu sync.Mutex // guards waiting
	waiting   *fair.Map[uuid.UUID, *poll, struct{}]

	pushed        atomic.Uint64
	bytes, queues atomic.Int64
	dropped       *prometheus.CounterVec
	forwarded     prometheus.Counter
}

// WithDefaults fills in the zero values.
func (cfg Config) WithDefaults() Config {
	cfg.MaxBytes = cmp.Or(cfg.MaxBytes, 256<<20)
	cfg.IdleTime = cmp.Or(cfg.IdleTime, 5*time.Minute)
	cfg.Defaults = withDefaults(cfg.Defaults, wire.EphemeralOptions{
		MaxBytes: 16 << 20, MaxLength: 10_000, Policy: wire.EphemeralReject, LeaseSeconds: 30, RetryLimit: 5,
	})
	return cfg
}

// New returns a service without doing I/O.
func New(deps Deps, cfg Config) *Service {
	s := &Service{
		deps: deps, cfg: cfg.WithDefaults(), epoch: fmt.Sprintf("%016x", rand.Uint64()), peers: newTransport(),
		draining: make(chan struct{}), owners: map[uuid.UUID]owner{},
		waiting: fair.NewMap[uuid.UUID, *poll, struct{}](int64(deps.MaxWaiting), 0),
	}
	s.registerMetrics(deps.Registry)
	return s
}

func withDefaults(o, defaults wire.EphemeralOptions) wire.EphemeralOptions {
	o.MaxBytes = cmp.Or(o.MaxBytes, defaults.MaxBytes)
	o.MaxLength = cmp.Or(o.MaxLength, defaults.MaxLength)
	o.Policy = cmp.Or(o.Policy, defaults.Policy)
	o.LeaseSeconds = cmp.Or(o.LeaseSeconds, defaults.LeaseSeconds)
	o.RetryLimit = cmp.Or(o.RetryLimit, defaults.RetryLimit)
	return o
}

func (s *Service) registerMetrics(reg prometheus.Registerer) {
	if reg != nil {
		reg.MustRegister(metric.OnScrape(func(out metric.Scrape) {
			out.Gauge("queengate_broker_ephemeral_bytes", "Memory of ephemeral queues, bookkeeping included.", float64(s.bytes.Load()))
			out.Gauge("queengate_broker_ephemeral_queues", "Ephemeral queues that this broker owns.", float64(s.queues.Load()))
			out.Gauge("queengate_broker_ephemeral_waiting", "Pops waiting on ephemeral queues.", float64(s.waitingPops()))
			out.Counter("queengate_broker_ephemeral_pushed_total", "Ephemeral messages pushed.", float64(s.pushed.Load()))
		}))
	}
	s.dropped = metric.CounterVec(reg, "queengate_broker_ephemeral_dropped_total", "Ephemeral messages dropped, by cause: bounds, ttl, retry or owner.", "cause")
	s.forwarded = metric.Counter(reg, "queengate_broker_ephemeral_forwarded_total", "Ephemeral requests forwarded to their owner.")
}

// Usage returns what this broker holds, and the epoch in its message ids.
func (s *Service) Usage() (bytes, maxBytes int64, queues int, epoch string) {
	return s.bytes.Load(), s.cfg.MaxBytes, int(s.queues.Load()), s.epoch
}
