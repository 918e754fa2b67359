package quota

import (
	"crypto/rand"
	"encoding/binary"
	"hash/maphash"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/limit"
	"github.com/queengate/queengate/quota/internal/monthly"
	"github.com/queengate/queengate/quota/meter"
)

// Pair names a partition that a request may create. Partition "" means only the queue (configure).
type Pair struct{ Queue, Partition string }

// Report is the state of the limit closest to refusing, for the X-Queen-Limit-* and RateLimit headers. On a refusal
// it is the limit that refused. The zero Report (Name "") means that the plan limits nothing the request touches.
type Report struct {
	Name      string
	Limit     float64       // of a rate: its burst; otherwise the plan's number
	Remaining float64       // never below zero
	Reset     time.Duration // refused: the wait; a rate: until it is full; month: until the next; otherwise 0
	Window    time.Duration // of RateLimit-Policy: burst / rate; 0 for limits that are no rate
	Mode      plans.Mode
	Shadowed  bool   // in shadow mode: it would have refused
	Alone     bool   // decided in degraded mode, with this gateway's share of the plan
	Delay     *Delay // with a refusal: the request should wait and ask again instead
}

// Outcome is what became of an admitted request. Settle records it: accepted pairs are confirmed, the slot is freed,
// delivered messages are debited.
type Outcome struct {
	Delivered   int  // messages of a pop that were first deliveries
	Stored      bool // a push, replay or configure took effect (2xx)
	Returned    int  // messages that a replay returns, when they are more than the one it was admitted with
	StoredBytes int64
	Skipped     int // messages of a Stored request that were not stored, such as duplicates
}

// Admission is a granted request; the caller must end it with exactly one of Settle and Refund. A second end does
// nothing.
type Admission struct {
	ledger      *ledger
	cluster     *plans.Cluster
	names       []limit.NameReservation // names reserved
	taken       [limitRates]int64       // from each bucket, in millionths of a token
	key         *keyAccount             // nil when the key has no limits of its own
	counted     int64                   // messages reserved of the month
	month       meter.Month
	messages    int32 // that it may store, transient ones included
	admitted    int64 // in Unix seconds, if it may store any
	bytes       int64 // reserved of the retained bytes
	deadline    int64 // of the slot, on the gate's clock
	place       int32 // in slots; -1 when it holds none
	transient   bool  // see Ask.Transient
	ended       bool
	undelivered bool // what it delivers is not debited: in shadow mode it was over the delivery rate

	// Granted by Redis.
	inRedis  bool // the tokens
	slot     int64
	reserved []group
}

// Gate enforces the limits of all clusters, with one mutex per cluster. Safe for concurrent use. Callers pass the time;
// only its monotonic part affects buckets.
type Gate struct {
	log        *slog.Logger
	seeder     Seeder
	clock      func() time.Time // of the I/O of listings only
	epoch      time.Time
	seed       maphash.Seed
	shards     [shardCount]shard
	parked     atomic.Int64
	registerer prometheus.Registerer
	recoveries recoveries
	backend    backend
	name       string // of this gateway, a number: unique among all, new at each start
	months     *monthly.Saver
	measurer   Measurer
	peers      peers
	delayed    atomic.Int64 // requests that wait for a rate
}

// An Option configures a new gate.
type Option func(*Gate)

// WithSeeder names the source of the queues and partitions that exist. Without one, counts stay unknown and the
// broker alone decides them.
func WithSeeder(s Seeder) Option { return func(g *Gate) { g.seeder = s } }

// WithClock replaces time.Now, which only paces listings of names.
func WithClock(now func() time.Time) Option { return func(g *Gate) { g.clock = now } }

// WithRegisterer registers the gate's metrics (Gate is their Collector). It panics when they are registered already.
func WithRegisterer(r prometheus.Registerer) Option { return func(g *Gate) { g.registerer = r } }

// NewGate returns a gate.
func NewGate(log *slog.Logger, options ...Option) *Gate {
	g := &Gate{log: log, clock: time.Now, epoch: time.Now(), seed: maphash.MakeSeed(), name: newName()}
	g.backend = localBackend{g}
	g.months = monthly.NewSaver(log, g.name, func() time.Time { return g.clock() })
	for _, o := range options {
		o(g)
	}
	if g.seeder != nil {
		g.seeder = g.backend.wrapSeeder(g.seeder)
	}
	if g.registerer != nil {
		g.registerer.MustRegister(g)
	}
	return g
}

// Name returns the number under which this gate saves monthly usage. It is new at each start.
func (g *Gate) Name() string { return g.name }

// ledger is the account of one cluster, its lock, and the work in progress on it.
type ledger struct {
	mu       sync.Mutex // guards all below
	gone     bool       // evicted: look the cluster up again
	cluster  string     // slug, for the log
	acc      account
	decision decision
	counter  monthCounter
	shared   *syncState // belongs to the Redis backend

	nameLoader     loader
	usageLoader    loader    // of storage and monthly usage
	namesStale     bool      // the known counts of queues and partitions may be wrong
	remeasureAfter time.Time // see Remeasure
}

// at is now on the gate's clock.
func (g *Gate) at(now time.Time) int64 { return now.Sub(g.epoch).Nanoseconds() }

// lock returns the cluster's ledger, locked.
func (g *Gate) lock(id uuid.UUID) *ledger {
	s := g.shard(id)
	l := s.ledger(id, g, nil)
	for {
		l.mu.Lock()
		if !l.gone {
			return l
		}
		l.mu.Unlock()
		l = s.ledger(id, g, l)
	}
}

// open returns the cluster's ledger, locked and with its plan applied.
func (g *Gate) open(c *plans.Cluster, t int64) *ledger {
	l := g.lock(c.ID)
	l.cluster = c.Slug
	l.acc.apply(&c.Limits, t)
	return l
}

// BodyRefusalAllowed reports whether the budget for refusals after a body was read has room. AskHead asks it itself.
func (g *Gate) BodyRefusalAllowed(c *plans.Cluster, now time.Time) bool {
	l := g.open(c, g.at(now))
	defer l.mu.Unlock()
	return l.acc.bodies.wait(now) == 0
}

// BodyOver counts a refusal by the plan's cap on a body: whoever reads it enforces that.
func (g *Gate) BodyOver(c *plans.Cluster) {
	s := g.shard(c.ID)
	s.tally.add(limitBody, plans.Enforce, over)
	s.refusals.add(c.ID, limitBody, plans.Enforce, g.clock())
}

// BodyRefused charges the refusal budget for a refusal that the caller made while or after it read a body (too large,
// too slow, unparseable). Refusals of Admit are charged by Admit.
func (g *Gate) BodyRefused(c *plans.Cluster, now time.Time) {
	l := g.open(c, g.at(now))
	defer l.mu.Unlock()
	l.acc.bodies.spend(now)
}

// QueueDeleted frees a queue and its partitions at once. Call it when a broker has deleted the queue.
func (g *Gate) QueueDeleted(c *plans.Cluster, queue string) {
	l := g.lock(c.ID)
	defer l.mu.Unlock()
	l.acc.names.DeleteQueue(queue)
	g.backend.queueDeleted(l, c, queue, g.clock())
}

// newName returns a number that no other gateway has, small enough to be exact as a double.
func newName() string {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return strconv.FormatUint(binary.BigEndian.Uint64(b[:])>>13|1<<50, 10)
}
