package quota

import (
	"context"
	"hash/maphash"
	"log/slog"
	"math/rand/v2"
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

// Limiter enforces the limits of all clusters, with one mutex per cluster. It is safe for concurrent use. Callers pass the
// time, and only its monotonic part affects token buckets.
type Limiter struct {
	log    *slog.Logger
	name   string           // see Name
	clock  func() time.Time // for loads and saves; decisions use the time that callers pass
	epoch  time.Time        // the zero of the limiter's clock; see at
	seed   maphash.Seed
	shards [shardCount]shard // the ledgers of the clusters

	backend backend
	redis   *fleet // nil without Redis; the methods that are called on this field accept a nil receiver

	lister     NameLister
	idle       idleCounter // if nil, idle partitions count against the plan too
	measurer   Measurer
	months     *monthly.Saver
	peers      peers
	recoveries recoveries

	registerer prometheus.Registerer
	metrics    *prometheus.Registry // all metrics except the counts of decisions, which the shards keep
	parked     atomic.Int64         // long polls that have a slot
	delayed    atomic.Int64         // requests that wait for a rate
}

// An Option configures a new limiter.
type Option func(*Limiter)

// WithNameLister sets the source of existing queues and partitions. Without one, only brokers enforce their limits.
func WithNameLister(s NameLister) Option { return func(lim *Limiter) { lim.lister = s } }

// WithClock replaces time.Now for loading and saving names and usage.
func WithClock(now func() time.Time) Option { return func(lim *Limiter) { lim.clock = now } }

// WithRegisterer registers the limiter as a collector of metrics. It panics if those metrics are already registered.
func WithRegisterer(r prometheus.Registerer) Option { return func(lim *Limiter) { lim.registerer = r } }

// NewLimiter returns a limiter. It keeps its balances in memory unless it is given WithFleet.
func NewLimiter(log *slog.Logger, options ...Option) *Limiter {
	lim := &Limiter{
		log:     log,
		name:    newName(),
		clock:   time.Now,
		epoch:   time.Now(),
		seed:    maphash.MakeSeed(),
		metrics: prometheus.NewRegistry(),
	}
	lim.backend = localBackend{lim}
	lim.peers.draining, lim.peers.drain = context.WithCancel(context.Background())
	lim.months = monthly.NewSaver(log, lim.metrics, lim.name, func() time.Time { return lim.clock() })
	for _, apply := range options {
		apply(lim)
	}
	lim.idle, _ = lim.lister.(idleCounter)
	lim.registerGauges()
	if lim.registerer != nil {
		lim.registerer.MustRegister(lim)
	}
	return lim
}

// Name returns the number that identifies this gateway, for example in saved monthly usage. It is new at each start.
func (lim *Limiter) Name() string { return lim.name }

// newName returns a random number that is small enough to be exact as a double.
func newName() string { return strconv.FormatUint(1<<50+rand.Uint64N(1<<50), 10) }

// CheckRequestRate checks the request rates of the cluster and of key, which may be nil, before the body is read. It takes nothing.
//
// It returns RateLimited, or QuotaExceeded for a rate of zero. CostMixed is checked like an ack; pass Admit the real cost.
func (lim *Limiter) CheckRequestRate(c *plans.Cluster, key *plans.Key, cost wire.Cost, now time.Time) (Report, *wire.Error) {
	t := lim.at(now)
	l := lim.open(c, t)
	defer l.mu.Unlock()
	d := &l.decision
	d.begin(&l.acc, c, Request{Cost: cost, Key: key}, true, now, t)
	err := lim.backend.checkRequestRate(l, d)
	report := l.report(err)
	d.clear()
	return report, err
}

// Admit checks a request against every limit, and charges all of them or none. It returns an Admission or the first
// refusal; order.go lists the limits and their errors. It counts no refusal, since the caller may try again: see CountRefusal.
//
// It may wait for Redis. Call EnsureLoaded first for a push or a configure, and see Recount for a refusal on counts.
func (lim *Limiter) Admit(c *plans.Cluster, req *Request, now time.Time) (*Admission, Report, *wire.Error) {
	// OtherKeys pay first, so that a request which one of them refuses takes nothing from the cluster.
	var parts *Admission
	for _, key := range req.OtherKeys {
		part, report, err := lim.admit(c, req.partOf(key), now)
		if err != nil {
			lim.Refund(parts, now)
			return nil, report, err
		}
		part.parts = parts
		parts = part
	}
	adm, report, err := lim.admit(c, req, now)
	if err != nil {
		lim.Refund(parts, now)
		return nil, report, err
	}
	adm.parts = parts
	return adm, report, nil
}

// admit is Admit without the request's OtherKeys.
func (lim *Limiter) admit(c *plans.Cluster, req *Request, now time.Time) (*Admission, Report, *wire.Error) {
	adm, report, err := lim.backend.admit(c, *req, now)
	if err == nil {
		return adm, report, nil
	}
	instalment := lim.completeRefusal(c, req, false, &report, err, now)
	if instalment != nil {
		report, err = lim.repay(c, instalment, report, err, now)
	}
	return nil, report, err
}

// decide runs the rules over a locked ledger's current request, commits it if they all pass, and clears d.
func (lim *Limiter) decide(l *ledger, d *decision, now time.Time) (*Admission, Report, *wire.Error) {
	if err := d.run(0, limitCount); err != nil {
		report := l.report(err)
		d.clear()
		return nil, report, err
	}
	adm := &Admission{ledger: l, cluster: d.c}
	d.commit(adm)
	d.countAdmitted()
	if w := l.acc.waitlist; w != nil {
		w.Use(waitlist.Usage{Pushed: float64(adm.taken[limitMessages])}, d.t)
		if !d.req.keyOnly { // the rest of the request still needs its place
			w.Release(&d.position)
		}
		lim.redis.writeWaitlist(l, now)
	}
	if adm.slots > 0 {
		lim.parked.Add(1)
	}
	report := l.report(nil)
	d.clear()
	return adm, report, nil
}

// ledger is one cluster's account, the lock on it, and the work in progress on it.
type ledger struct {
	id uuid.UUID // of the cluster

	mu       sync.Mutex // guards all fields below
	evicted  bool       // the shard has dropped this ledger, so the cluster must be looked up again
	cluster  string     // its slug, for the log
	acc      account
	decision decision
	counter  monthCounter
	sync     *syncState // belongs to the Redis backend

	nameLoader     loader    // loads the names of queues and partitions
	usageLoader    loader    // loads storage and monthly usage
	namesStale     bool      // the known counts of queues and partitions may be wrong
	remeasureAfter time.Time // see Remeasure
}

// report returns the Report of a locked ledger's current request.
func (l *ledger) report(refusal *wire.Error) Report {
	r := l.decision.report(refusal)
	r.Degraded = r.Name != "" && l.degraded()
	return r
}

// at converts a time to the limiter's clock: the nanoseconds since the limiter was created.
func (lim *Limiter) at(now time.Time) int64 { return now.Sub(lim.epoch).Nanoseconds() }

// lock returns the cluster's ledger, locked.
func (lim *Limiter) lock(id uuid.UUID) *ledger {
	s := lim.shard(id)
	l := s.ledger(id, lim, nil)
	for {
		l.mu.Lock()
		if !l.evicted {
			return l
		}
		l.mu.Unlock()
		l = s.ledger(id, lim, l)
	}
}

// open returns the cluster's ledger, locked and with its plan applied.
func (lim *Limiter) open(c *plans.Cluster, t int64) *ledger {
	l := lim.lock(c.ID)
	l.cluster = c.Slug
	l.acc.apply(&c.Limits, t)
	if lim.redis == nil { // otherwise syncMode decides
		l.acc.split(1+lim.peers.overlapping.Load(), t)
	}
	return l
}
