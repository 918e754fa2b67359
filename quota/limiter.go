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
	"github.com/queengate/queengate/quota/internal/monthly"
	"github.com/queengate/queengate/quota/internal/waitlist"
	"github.com/queengate/queengate/wire"
)

// Gate enforces the limits of all clusters, with one mutex per cluster. Safe for concurrent use. Callers pass the time;
// only its monotonic part affects buckets.
type Gate struct {
	log        *slog.Logger
	seeder     Seeder
	idle       idleCounter      // nil: every partition counts
	clock      func() time.Time // for loads and saves; decisions use the time that callers pass
	epoch      time.Time
	seed       maphash.Seed
	shards     [shardCount]shard
	parked     atomic.Int64
	registerer prometheus.Registerer
	metrics    *prometheus.Registry // all but the decisions
	recoveries recoveries
	backend    backend
	redis      *fleet // nil without Redis, which the methods called from outside redis_*.go accept
	name       string // of this gateway, a number: unique among all, new at each start
	months     *monthly.Saver
	measurer   Measurer
	peers      peers
	delayed    atomic.Int64 // requests that wait for a rate
}

// An Option configures a new gate.
type Option func(*Gate)

// WithSeeder sets the source of existing queues and partitions. Without one, only brokers enforce their limits.
func WithSeeder(s Seeder) Option { return func(g *Gate) { g.seeder = s } }

// WithClock replaces time.Now for loading and saving names and usage.
func WithClock(now func() time.Time) Option { return func(g *Gate) { g.clock = now } }

// WithRegisterer registers the gate's metrics (Gate is their Collector). It panics when they are registered already.
func WithRegisterer(r prometheus.Registerer) Option { return func(g *Gate) { g.registerer = r } }

// NewGate returns a gate.
func NewGate(log *slog.Logger, options ...Option) *Gate {
	g := &Gate{log: log, clock: time.Now, epoch: time.Now(), seed: maphash.MakeSeed(), name: newName(), metrics: prometheus.NewRegistry()}
	g.backend = localBackend{g}
	g.months = monthly.NewSaver(log, g.metrics, g.name, func() time.Time { return g.clock() })
	for _, o := range options {
		o(g)
	}
	g.idle, _ = g.seeder.(idleCounter)
	if g.seeder != nil && g.redis != nil {
		g.seeder = redisSeeder{g.redis, g.seeder}
	}
	g.registerGauges()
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
	evicted  bool       // look the cluster up again
	cluster  string     // slug, for the log
	acc      account
	decision decision
	counter  monthCounter
	sync     *syncState // belongs to the Redis backend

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
		if !l.evicted {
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

// QueueDeleted frees a queue and its partitions at once. Call it when a broker has deleted the queue.
func (g *Gate) QueueDeleted(c *plans.Cluster, queue string) {
	l := g.lock(c.ID)
	defer l.mu.Unlock()
	l.acc.names.DeleteQueue(queue)
	g.redis.queueDeleted(l, c, queue, g.clock())
}

// newName returns a number that no other gateway has, small enough to be exact as a double.
func newName() string {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return strconv.FormatUint(binary.BigEndian.Uint64(b[:])>>13|1<<50, 10)
}

// Report is the state of the limit closest to refusing, for the X-Queen-Limit-* and RateLimit headers. On a refusal
// it is the limit that refused. The zero Report (Name "") means that no limit applies to the request.
type Report struct {
	Name      string
	Limit     float64       // a rate's burst, or the plan's value of another limit
	Remaining float64       // never below zero
	Reset     time.Duration // the wait of a refusal; otherwise until a bucket is full or the month ends; or 0
	Window    time.Duration // of RateLimit-Policy: burst / rate; 0 unless the limit is a rate
	Mode      plans.Mode
	Shadowed  bool   // in shadow mode: it would have refused
	Alone     bool   // decided in degraded mode, with this gateway's 1/N share of the plan
	Delay     *Delay // with a refusal: the request should wait and ask again instead
}

// AskHead checks the request rates of the cluster and of key, which may be nil, before the body is read. It takes
// nothing.
//
// It returns RateLimited, or QuotaExceeded for a rate of zero. CostMixed is checked like an ack; pass Admit the real
// cost.
func (g *Gate) AskHead(c *plans.Cluster, key *plans.Key, cost wire.Cost, now time.Time) (Report, *wire.Error) {
	t := g.at(now)
	l := g.open(c, t)
	defer l.mu.Unlock()
	d := &l.decision
	d.begin(&l.acc, c, Ask{Cost: cost, Key: key}, true, now, t)
	err := g.backend.checkRequestRate(l, d)
	report := g.report(l, err)
	d.clear()
	return report, err
}

// Admit decides a whole request, all or nothing. It returns an Admission, or the first refusal in the order of the
// rules: RateLimited (rates, parked polls) with the wait, BatchExceedsBurst, QuotaExceeded (counts, retention, month,
// any limit of zero), PayloadTooLarge, StorageQuotaExceeded or PushBlocked.
//
// It may wait for Redis. Call EnsureSeeded first for a push or a configure, and see Recount for a refusal on counts.
func (g *Gate) Admit(c *plans.Cluster, a *Ask, now time.Time) (*Admission, Report, *wire.Error) {
	adm, report, err := g.backend.admit(c, *a, now)
	if err != nil {
		if instalment := g.completeRefusal(c, a, false, &report, err, now); instalment != nil {
			report, err = g.repay(c, instalment, report, err, now)
		}
	}
	return adm, report, err
}

// decide runs the rules over a locked ledger's current request, commits it if they pass, and clears d.
func (g *Gate) decide(l *ledger, d *decision, now time.Time) (*Admission, Report, *wire.Error) {
	err := d.run(0, limitCount)
	if err != nil {
		report := g.report(l, err)
		d.clear()
		return nil, report, err
	}
	adm := &Admission{ledger: l, cluster: d.c, heapIndex: -1}
	d.commit(adm)
	if w := l.acc.waitlist; w != nil {
		w.Use(waitlist.Usage{Pushed: float64(adm.taken[limitMessages])}, d.t)
		w.Release(&d.position)
		g.redis.writeWaitlist(l, now)
	}
	if adm.heapIndex >= 0 {
		g.parked.Add(1)
	}
	report := g.report(l, nil)
	d.clear()
	return adm, report, nil
}

// report returns the Report of a locked ledger's current request.
func (g *Gate) report(l *ledger, refused *wire.Error) Report {
	r := l.decision.report(refused)
	r.Alone = r.Name != "" && l.syncStatus().degraded
	return r
}
