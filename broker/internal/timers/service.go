// Package timers schedules messages for later and fires them when they are due. Pending timers exist only in
// PostgreSQL, and any broker fires them, one at a time per shard (docs/design/side-stores.md).
package timers

import (
	"context"
	"log/slog"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/broker/internal/batch"
	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/internal/payload"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/telemetry/metric"
	"github.com/queengate/queengate/wire"
)

// Store is the database side of timers; *store.Store implements it.
type Store interface {
	ApplyTimers(ctx context.Context, calls []*store.TimerCall) ([]store.TimerOutcome, error)
	Timer(ctx context.Context, tenant uuid.UUID, queue, key string) (t wire.Timer, partition int64, err error)
	ListTimers(ctx context.Context, tenant uuid.UUID, queue string, q wire.TimerQuery, maxBytes int) (wire.TimerPage, error)
	CountTimers(ctx context.Context, tenant uuid.UUID, queue, prefix string) (int64, error)
	NextTimers(ctx context.Context, skip []int64, maxWait time.Duration) (shards []int32, wait time.Duration, err error)
	DueTimers(ctx context.Context, shards []int32, skip []int64, limit, maxBytes int) ([]*store.TimerBatch, error)
	FireTimers(ctx context.Context, batches []*store.TimerBatch, wait bool) ([]store.PushVerdict, error)
}

// Deps is what the service needs from its broker.
type Deps struct {
	DB       Store // nil: every timer request is refused
	Log      *slog.Logger
	Registry prometheus.Registerer
	Payloads *payload.Cipher
	Weights  *fair.Weights[uuid.UUID]

	Waits  *batch.WaitSlots
	Commit func([]*store.TimerCall, dbwork.LockWait) ([]store.TimerOutcome, error) // DB.ApplyTimers with the broker's timeout
	InTx   func(ctx context.Context, op string, f func(pgx.Tx) error) error

	Paused       func() store.Paused
	PushesOpen   func(time.Time) error
	Vouch        func([]*store.TimerWrite)                                      // sets Verified
	Resolve      func(*authn.Identity, []store.Pair) ([]store.Partition, error) // creates missing partitions
	ForgetQueue  func(tenant uuid.UUID, queue string)                           // drops what Resolve has cached
	UsageChanged func()                                                         // retained bytes have changed
	Fired        func([]groupcommit.Committed)
}

// Service serves the timer routes and runs the firing loop.
type Service struct {
	deps    Deps
	commits *batch.Combiner[*store.TimerCall, store.TimerOutcome, struct{}]
	wake    chan struct{}

	lateness  prometheus.Histogram
	postponed prometheus.Counter
}

// maxCallsPerCommit bounds how long one commit holds the timer locks of its tenants.
const maxCallsPerCommit = 32

// New returns a service. It does no I/O.
func New(deps Deps) *Service {
	commitTime := metric.Histogram(deps.Registry, "queengate_broker_timer_commit_seconds",
		"Duration of the commits that schedule and cancel timers.", prometheus.DefBuckets)
	return &Service{
		deps: deps,
		wake: make(chan struct{}, 1),
		commits: batch.NewCombiner(batch.Config[*store.TimerCall, store.TimerOutcome, struct{}]{
			Name: "timers", Max: maxCallsPerCommit, Run: deps.Commit, Waits: deps.Waits,
			Observe: func(_ int, d time.Duration) { commitTime.Observe(d.Seconds()) },
			Keys:    func(*store.TimerCall, func(struct{})) {}, // calls run one after the other, so none conflict
			Locked:  func(o store.TimerOutcome) bool { return o.Err != nil && dbwork.LockTimeout(o.Err) },
			Cost:    func(c *store.TimerCall) int64 { return int64(len(c.Writes)) },
			Items:   func(c *store.TimerCall) int { return len(c.Writes) },
		}, deps.Weights.Of),
		lateness: metric.Histogram(deps.Registry, "queengate_broker_timer_lateness_seconds",
			"Time from a timer's deliverAt until it fired.", []float64{0.01, 0.025, 0.05, 0.1, 0.25, 1, 2.5, 10, 60}),
		postponed: metric.Counter(deps.Registry, "queengate_broker_timer_postponements_total", "Times that a lock or a missing key postponed a partition's due timers."),
	}
}
