package groupcommit

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/lanes"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/wire"
)

// Pusher is the database side of a Committer; *store.Store implements it. Its methods are called concurrently, and must not
// retain their arguments.
type Pusher interface {
	// PushBundle never waits for a locked partition row: it returns PushBusy for that segment.
	PushBundle(ctx context.Context, segs []store.Segment) ([]store.PushVerdict, error)
	// PushBundleWait is PushBundle that waits for the rows, within the session's lock_timeout.
	PushBundleWait(ctx context.Context, segs []store.Segment) ([]store.PushVerdict, error)
	Sidecar(ctx context.Context, read store.SidecarRead, each func(store.SidecarRow)) (store.Watermark, error)
}

// Config holds the limits of a Committer. Zero values take the defaults shown.
type Config struct {
	MaxBundlePartitions int                                // 256
	MaxBundleBytes      int64                              // 8 MiB of payload
	MaxPendingBytes     int64                              // 256 MiB of pending payload, shared as in fair.Budget; beyond it, pushes get wire.BrokerOverloaded
	Weigh               func(tenant uuid.UUID) fair.Weight // a tenant's scheduling weight; nil: all are equal
	Contended           func() bool                        // reports that several tenants are active; nil: never
	Paused              func() bool                        // reports that no flush should start now; nil: never
	DedupCacheBytes     int64                              // 512 MiB; negative: no cache, so each push searches the whole window
	Lanes               int                                // 1; flushes that may run side by side when many partitions wait; a broker sets it from its pool
}

func (c Config) withDefaults() Config {
	if c.MaxBundlePartitions <= 0 {
		c.MaxBundlePartitions = 256
	}
	c.Lanes = max(c.Lanes, 1)
	c.MaxBundleBytes = cmp.Or(c.MaxBundleBytes, 8<<20)
	c.MaxPendingBytes = cmp.Or(c.MaxPendingBytes, 256<<20)
	c.DedupCacheBytes = cmp.Or(c.DedupCacheBytes, 512<<20)
	return c
}

// Committed is the notification that messages of a partition were committed.
type Committed struct {
	Partition  int64
	QueueID    int64
	Tenant     uuid.UUID
	Queue      string
	LastOffset int64
	Count      int
}

// Result is the outcome for one frame.
type Result struct {
	Duplicate bool
	Cancelled bool // of a duplicate: a consumer group has cancelled the original
	Offset    int64
	CreatedAt time.Time // of the stored message: the original's for a duplicate
	Err       error     // a *wire.Error, whose Outcome says whether the frame may be stored
	Missing   bool      // not written, because the partition was deleted or became encrypted: look it up again and retry
	Searched  bool      // it waited for a long read of its partition's ids, so its latency is no sign of overload
}

// Committer is the group commit of pushes across requests and partitions. Safe for concurrent use.
type Committer struct {
	log         *slog.Logger
	db          Pusher
	cfg         Config
	onCommitted func([]Committed)

	wakeC     chan struct{} // capacity 1: a flusher should check for ready write queues
	laneC     chan struct{} // capacity 1: enough write queues are ready for another lane
	overtakeC chan struct{} // capacity 1: a write queue may overtake the flushes in flight
	drained   chan struct{} // closed when draining and nothing is pending
	workers   sync.WaitGroup
	waiters   sync.Pool // of *waiter

	mu       sync.Mutex // guards the fields below, and some of each writeQueue
	phase    phase
	queues   map[int64]*writeQueue
	spare    []*writeQueue           // retired write queues, for reuse
	ready    fairQueue               // write queues whose next segment can be sent
	pending  int                     // accepted pushes that lack a result
	budget   *fair.Budget[uuid.UUID] // their bytes, by tenant
	waiting  int                     // frames that no flush has taken yet
	inFlight int                     // flushes in flight, at most maxFlushes or cfg.Lanes
	flights  []flight                // the flush of each flusher; zero while it has none
	armed    bool                    // a flusher has a timer on the flush in flight, or was woken to set one
	timed    *worker                 // the flusher that has a timer, or nil
	pace     pace
	governor lanes.Governor
	cache    cache
	loads    limiter                     // cache loads
	blocking limiter                     // blocking calls that wait for a partition's row, and pages of searches
	blocked  map[uuid.UUID][]*writeQueue // all that need a blocking call, by tenant; the first maxTenantBlockingCalls are in blocking
	stats    Stats
	loadCtx  context.Context // ends when draining begins, to cancel long cache loads

	dominant  uuid.UUID // the tenant that filled the latest dominated flight; see overtake.go
	dominated int       // flights that other tenants may overtake

	reloading bool // a reload is running; there is one at a time

	overflows            int       // searches in a row that a larger cache would have saved
	overflowAt, warnedAt time.Time // the last of them, and the last warning
}

// flight describes a flush in flight.
type flight struct {
	started   time.Time
	bytes     int64
	dominated bool
}

type phase uint8

const (
	idle phase = iota
	running
	draining
	stopped
)

// fairQueue holds waiting write queues, and serves their tenants in turn.
type fairQueue = *fair.Queue[uuid.UUID, *writeQueue]

// limiter limits work outside the flushes to limit write queues at a time. The others wait.
type limiter struct {
	limit, active int
	queue         fairQueue
}

func newLimiter(limit int, weigh func(uuid.UUID) fair.Weight) limiter {
	return limiter{limit: limit, queue: fair.New(1, func(*writeQueue) int64 { return 1 }, weigh)}
}

// next removes and returns the next waiting write queue, or nil.
func (s *limiter) next() *writeQueue {
	wq, _, ok := s.queue.Next()
	if ok {
		s.queue.Take(1)
	}
	return wq
}

const (
	// maxFlushes limits the flushes in flight while too few partitions wait for a lane.
	maxFlushes = 2
	// Each cache load and blocking call holds a connection. More of them would starve the flushes in a pool of the usual
	// size.
	maxLoads         = 4
	maxBlockingCalls = 4
	// maxTenantBlockingCalls leaves a blocking call to the others while many partitions of one tenant are locked.
	maxTenantBlockingCalls = maxBlockingCalls - 1
	// frameCost is the cost of a pending frame in addition to its bytes.
	frameCost = 64
	// partitionCost is the cost of a partition in a bundle in addition to its bytes. The database takes about 13 us per
	// partition, and 1.3 us per message of 256 bytes, which costs 400 here with its id and frameCost.
	partitionCost = 4 << 10
	// quantum is what a tenant of the default weight may spend per turn: seven partitions with a small push each. A full
	// bundle of such partitions has 36 turns.
	quantum = 32 << 10
	// Among several tenants, the flush beside one of bulkFlush bytes carries at most expressFlush. Otherwise one tenant's
	// large messages would keep both flushes busy, and a small push would wait for one and then share the next.
	bulkFlush    = 1 << 20
	expressFlush = 256 << 10

	// pausePoll is how often a flusher checks whether Config.Paused still holds.
	pausePoll = 5 * time.Millisecond

	maxSpare = 1024
)

// New returns a Committer. Pushes complete only while Run is running.
//
// committed is called from the flush's goroutine after each commit, before that commit's pushes complete. It must not block,
// and may keep the slice.
func New(log *slog.Logger, db Pusher, cfg Config, committed func([]Committed)) *Committer {
	c := &Committer{
		log: log, db: db, cfg: cfg.withDefaults(), onCommitted: committed,
		wakeC:     make(chan struct{}, 1),
		laneC:     make(chan struct{}, 1),
		overtakeC: make(chan struct{}, 1),
		drained:   make(chan struct{}),
		queues:    make(map[int64]*writeQueue),
		ready:     fair.New(quantum, (*writeQueue).minCost, cfg.Weigh),
		loads:     newLimiter(maxLoads, cfg.Weigh),
		blocked:   map[uuid.UUID][]*writeQueue{},
		blocking:  newLimiter(maxBlockingCalls, cfg.Weigh),
		pace:      newPace(),
	}
	c.governor = lanes.NewGovernor(c.cfg.Lanes)
	c.flights = make([]flight, maxFlushes+c.cfg.Lanes)
	c.budget = fair.NewBudget[uuid.UUID](c.cfg.MaxPendingBytes)
	c.cache.init(c.cfg.DedupCacheBytes)
	return c
}

// Run flushes until ctx ends, then finishes the accepted pushes and returns. Later pushes get wire.Draining. It may be
// called only once.
func (c *Committer) Run(ctx context.Context) error {
	loadCtx, stopLoads := context.WithCancel(context.WithoutCancel(ctx))
	defer stopLoads()
	c.mu.Lock()
	if c.phase != idle {
		c.mu.Unlock()
		return errors.New("a committer runs once")
	}
	c.phase, c.loadCtx = running, loadCtx
	c.startLoadsLocked()
	c.mu.Unlock()

	stopC := make(chan struct{})
	for i := range c.flights {
		c.workers.Go(func() { c.flushLoop(i, stopC) })
	}
	c.workers.Go(func() { c.overtakeLoop(stopC) })
	<-ctx.Done()
	c.mu.Lock()
	c.phase = draining
	for wq := c.loads.next(); wq != nil; wq = c.loads.next() {
		c.scheduleLocked(wq, time.Time{})
	}
	c.checkDrainedLocked()
	c.mu.Unlock()
	stopLoads()
	<-c.drained
	close(stopC)
	c.workers.Wait()
	return nil
}

// checkDrainedLocked ends the drain once nothing is pending.
func (c *Committer) checkDrainedLocked() {
	if c.phase == draining && c.pending == 0 {
		c.phase = stopped
		close(c.drained)
	}
}

// Push stores frames in one partition and blocks until it has written their results to out, which has the same length.
// The caller must not modify frames, their payloads or out meanwhile. It has no deadline other than the database's
// statement_timeout and lock_timeout.
func (c *Committer) Push(p store.Partition, frames []segment.Frame, out []Result) {
	w, _ := c.waiters.Get().(*waiter)
	if w == nil {
		w = newWaiter()
	}
	c.Start(p, frames, out, w.done)
	<-w.c
	c.waiters.Put(w)
}

// waiter is a reusable one-shot signal.
type waiter struct {
	c    chan struct{}
	done func()
}

func newWaiter() *waiter {
	w := &waiter{c: make(chan struct{}, 1)}
	w.done = func() { w.c <- struct{}{} }
	return w
}

// Start is Push without blocking, so that a request can push to many partitions at once. done is called once, when out is
// complete, and must not block. It runs in the flush's goroutine, or before Start returns if the push is refused
// (wire.BrokerOverloaded, wire.Draining, wire.InvalidRequest, wire.PayloadTooLarge).
func (c *Committer) Start(p store.Partition, frames []segment.Frame, out []Result, done func()) {
	c.StartUnsure(p, 0, frames, out, done)
}

// StartUnsure is Start for frames that may be stored already. Frames that the database finds within the last window are
// duplicates, even if the partition has no dedup window. They are sent before the partition's other pushes, in a segment
// of their own.
func (c *Committer) StartUnsure(p store.Partition, window time.Duration, frames []segment.Frame, out []Result, done func()) {
	c.StartFor(tracing.Span{}, p, window, frames, out, done)
}

// StartFor is StartUnsure with tracing: each round trip that carries the frames becomes a child of span.
func (c *Committer) StartFor(span tracing.Span, p store.Partition, window time.Duration,
	frames []segment.Frame, out []Result, done func(),
) {
	if len(frames) == 0 {
		done()
		return
	}
	q := newPush(frames, out[:len(frames)], done)
	q.span = span
	if window > 0 {
		q.window = max(window, p.DedupWindow)
	}
	c.start(&p, q)
}

func (c *Committer) start(p *store.Partition, q *push) {
	if e := c.accept(p, q); e != nil {
		done := q.done
		q.refuse(e)
		q.free()
		done()
	}
}

func (c *Committer) accept(p *store.Partition, q *push) *wire.Error {
	if e := q.weigh(); e != nil {
		return e
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.phase >= draining {
		return &wire.Error{Code: wire.Draining}
	}
	if c.queues[p.ID].isOtherPartition(p) {
		return &wire.Error{Code: wire.DatabaseUnavailable, Detail: "the database restarted or failed over during the push", RetryAfter: time.Second}
	}
	if !c.budget.Hold(p.Tenant, q.bytes) {
		return &wire.Error{Code: wire.BrokerOverloaded, RetryAfter: time.Second}
	}
	q.tenant = p.Tenant
	c.pending++
	c.waiting += len(q.frames)
	wq := c.queues[p.ID]
	if wq == nil {
		wq = c.newQueueLocked(p.ID)
	}
	wq.part = *p
	if q.window > 0 {
		wq.unsure = append(wq.unsure, q)
	} else {
		wq.pending = append(wq.pending, q)
	}
	if wq.state == queueIdle {
		c.scheduleLocked(wq, time.Time{})
	}
	return nil
}

// GiveBack fails with e the pushes that no flush has taken yet, and calls their done functions before it returns. Call it
// when the database is unresponsive: they would otherwise wait until the flush in flight times out, although the caller
// could spool them. Pushes in flight are left alone, because their outcome is unknown.
func (c *Committer) GiveBack(e *wire.Error) {
	var back []*push
	c.mu.Lock()
	for _, wq := range c.queues {
		back = c.giveBackLocked(wq, back)
	}
	c.unlockAndFail(back, e)
}

// Started identifies a push by the arguments of Start.
type Started struct {
	Partition int64
	Out       []Result
}

// Withdraw fails the pushes of one request with e, as GiveBack does, and reports true. If a flush has taken any
// of them, it leaves them all, so that the request stays whole.
func (c *Committer) Withdraw(request []Started, e *wire.Error) bool {
	var back []*push
	c.mu.Lock()
	for _, s := range request {
		q := c.pendingLocked(s)
		if q == nil {
			c.mu.Unlock()
			return false
		}
		back = append(back, q)
	}
	for i, q := range back {
		wq := c.queues[request[i].Partition]
		wq.pending = slices.DeleteFunc(wq.pending, func(other *push) bool { return other == q })
		c.waiting -= len(q.frames)
	}
	c.unlockAndFail(back, e)
	return true
}

// pendingLocked returns a push that no flush has taken yet, or nil.
func (c *Committer) pendingLocked(s Started) *push {
	wq := c.queues[s.Partition]
	if wq == nil || len(s.Out) == 0 {
		return nil
	}
	for _, q := range wq.pending {
		if &q.out[0] == &s.Out[0] {
			return q
		}
	}
	return nil
}

// unlockAndFail completes pushes that have been removed from their write queues.
func (c *Committer) unlockAndFail(back []*push, e *wire.Error) {
	for _, q := range back {
		c.pending--
		c.budget.Release(q.tenant, q.bytes)
	}
	c.checkDrainedLocked()
	c.mu.Unlock()
	for _, q := range back {
		done := q.done
		q.refuse(e)
		q.free()
		done()
	}
}

// Forget removes deleted partitions from the cache.
func (c *Committer) Forget(partitions []int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range partitions {
		c.cache.forget(id)
	}
}

// ForgetAll empties the cache. The broker calls it after a database restart, failover or restore, which may have lost
// rows that the watermarks cover. Correctness does not depend on its timing: each watermark names its database
// incarnation, and any other incarnation ignores it.
func (c *Committer) ForgetAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cache.clear()
}
