// Package history records queue activity and process statistics per minute.
package history

import (
	"context"
	"hash/maphash"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/wire"
)

// Store is the part of the message store that this package uses.
type Store interface {
	Pool() store.PoolStats
	WriteMinute(ctx context.Context, b store.Broker, m *store.Minute) error
}

// Deps are the sources and the destination of a Recorder.
type Deps struct {
	DB          Store
	Log         *slog.Logger
	Park        *park.Registry
	Work        *Totals
	QueueExists func(tenant uuid.UUID, queue string) bool
}

type queueKey struct {
	tenant uuid.UUID
	name   string
}

// Recorder counts queue activity and writes it once a minute, in one statement.
//
// Idle queues get no rows: an empty long poll is not activity, and the number of parked polls is written only when it
// changes. A minute is kept until it is written, and is stored only once, so counts are exact. A killed broker loses its
// unwritten counts. The janitor deletes old rows.
type Recorder struct {
	deps   Deps
	Broker store.Broker // its port is guarded by mu
	Manual bool         // for tests: Run flushes only when it ends

	seed   maphash.Seed
	shards [shardCount]shard
	Lost   atomic.Int64 // rows dropped because of maxRows

	mu      sync.Mutex // guards all below; held during a write
	since   time.Time
	last    time.Time // bucket of the last minute taken
	waiting []*store.Minute
	rows    int // of waiting
	parked  map[queueKey]int
	process sampler
}

type shard struct {
	mu     sync.Mutex // guards queues
	queues *fair.Map[uuid.UUID, queueKey, store.Activity]
	_      [48]byte // shards do not share cache lines
}

// take empties the shard and returns its counters.
func (s *shard) take() *fair.Map[uuid.UUID, queueKey, store.Activity] {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken := s.queues
	s.queues = fair.NewMap[uuid.UUID, queueKey, store.Activity](maxRows/shardCount, 0)
	return taken
}

const (
	shardCount   = 32
	writeTimeout = 5 * time.Second
	// Interval is the width of a bucket.
	Interval = time.Minute
	// maxRows limits both the queues per minute and the unwritten rows, at about 250 bytes each. Beyond it, rows of the
	// largest tenant are dropped and counted in Lost.
	maxRows = 100_000
	// shutdownTimeout bounds the last write of a broker that stops.
	shutdownTimeout = 2 * time.Second
)

// New returns a recorder with a new broker id.
func New(hostname string, deps Deps) *Recorder {
	h := &Recorder{
		deps:   deps,
		Broker: store.Broker{ID: httpkit.NewUUID(), Hostname: hostname, Started: time.Now()},
		seed:   maphash.MakeSeed(), since: time.Now(), parked: map[queueKey]int{},
	}
	for i := range h.shards {
		h.shards[i].take()
	}
	return h
}

// Add counts what happened on a queue.
func (h *Recorder) Add(tenant uuid.UUID, queue string, a store.Activity) {
	k := queueKey{tenant, queue}
	s := &h.shards[maphash.Comparable(h.seed, k)%shardCount]
	s.mu.Lock()
	defer s.mu.Unlock()
	if sum := s.queues.Get(k); sum != nil {
		sum.Add(&a)
	} else if _, full := s.queues.Add(tenant, k, a); full {
		h.Lost.Add(1)
	}
}

// Pushed counts what a request stored on a queue. One that names several queues or partitions counts for each.
func (h *Recorder) Pushed(tenant uuid.UUID, queue string, stored int) {
	h.Add(tenant, queue, store.Activity{PushRequests: 1, PushMessages: int64(stored)})
}

// Transacted counts a transaction, on one of its queues.
func (h *Recorder) Transacted(tenant uuid.UUID, queue string) {
	if queue != "" {
		h.Add(tenant, queue, store.Activity{Transactions: 1})
	}
}

// Popped counts a delivery; now is the time on the database's clock.
func (h *Recorder) Popped(tenant uuid.UUID, a *wire.PopAnswer, now time.Time) {
	// A pop by namespace or task delivers of several queues, one after the other.
	for rest := a.Messages; len(rest) > 0; {
		d := store.Activity{PopRequests: 1}
		queue := rest[0].Queue
		for len(rest) > 0 && rest[0].Queue == queue {
			lag := max(0, now.Sub(rest[0].CreatedAt).Milliseconds())
			d.PopMessages++
			d.LagMs += lag
			d.LagMaxMs = max(d.LagMaxMs, lag)
			rest = rest[1:]
		}
		if a.LeaseID == "" { // autoAck
			d.AckSuccess = d.PopMessages
		}
		h.Add(tenant, queue, d)
	}
}

// Fetched counts the records that a Kafka consumer received from one partition.
func (h *Recorder) Fetched(tenant uuid.UUID, r *wire.FetchResult, now time.Time) {
	d := store.Activity{PopRequests: 1, PopMessages: int64(len(r.Records))}
	for i := range r.Records {
		lag := max(0, now.Sub(r.Records[i].At).Milliseconds())
		d.LagMs += lag
		d.LagMaxMs = max(d.LagMaxMs, lag)
	}
	h.Add(tenant, r.Queue, d)
}

// Acked counts what was decided on a group of acknowledgements. An ack also completes the messages before the one that it
// names, so successes are counted by how far the cursor moved.
func (h *Recorder) Acked(g *store.AckGroup, v *store.AckVerdict) {
	if v.Queue == "" || g.Undelivered { // a returned job has not failed
		return
	}
	a := store.Activity{AckRequests: 1, AckSuccess: v.Advanced - v.Conflated - v.Failed}
	for i := range v.Items {
		switch {
		case v.Items[i].DLQ:
			a.DeadLetters++
			a.AckFailed++
		case !v.Items[i].Success || g.Items[i].Status != wire.AckCompleted:
			a.AckFailed++
		}
	}
	h.Add(g.Tenant, v.Queue, a)
}

// Run flushes every minute, and once more when ctx ends.
func (h *Recorder) Run(ctx context.Context, addr net.Addr) error {
	if tcp, ok := addr.(*net.TCPAddr); ok {
		h.mu.Lock()
		h.Broker.Port = tcp.Port
		h.mu.Unlock()
	}
	for wait.Sleep(ctx, time.Until(time.Now().Truncate(Interval).Add(Interval))) {
		if !h.Manual {
			h.Flush(ctx, time.Now())
		}
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer cancel()
	h.Flush(last, time.Now())
	return nil
}

// Flush closes the current minute and writes all pending ones, oldest first. It returns how many are left.
func (h *Recorder) Flush(ctx context.Context, now time.Time) (unwritten int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if m := h.takeMinuteLocked(now); m != nil {
		h.waiting = append(h.waiting, m)
		h.rows += 1 + len(m.Queues)
	}
	if h.rows > maxRows && len(h.waiting) > 1 {
		h.trimLocked()
	}
	for len(h.waiting) > 0 {
		ctx, cancel := context.WithTimeout(ctx, writeTimeout)
		err := h.deps.DB.WriteMinute(ctx, h.Broker, h.waiting[0])
		cancel()
		if err != nil {
			h.deps.Log.Warn("cannot write metrics history; will retry", "minutes", len(h.waiting), "err", err)
			break
		}
		h.dropFirstLocked()
	}
	return len(h.waiting)
}

// trimLocked reduces the unwritten rows to maxRows. The tenant with the most loses its oldest. That is safe after a write with an
// unknown outcome, because the store ignores a minute that it has.
func (h *Recorder) trimLocked() {
	for len(h.waiting) > maxRows/2 { // each minute also has a row for the process
		h.Lost.Add(int64(len(h.waiting[0].Queues)))
		h.dropFirstLocked()
	}
	kept := fair.NewMap[uuid.UUID, *store.QueueMinute, *store.Minute](int64(maxRows-len(h.waiting)), 0)
	for _, m := range h.waiting {
		for i := range m.Queues {
			kept.Put(m.Queues[i].Tenant, &m.Queues[i], m, 1)
		}
		m.Queues = nil
	}
	for q, m := range kept.OldestFirst {
		(*m).Queues = append((*m).Queues, *q)
	}
	rows := len(h.waiting) + kept.Len()
	h.Lost.Add(int64(h.rows - rows))
	h.rows = rows
}

func (h *Recorder) dropFirstLocked() {
	h.rows -= 1 + len(h.waiting[0].Queues)
	h.waiting[0] = nil // let the minute be garbage collected
	h.waiting = h.waiting[1:]
}

// takeMinuteLocked moves the counters into a Minute. It returns nil if the broker was idle.
func (h *Recorder) takeMinuteLocked(now time.Time) *store.Minute {
	bucket := h.since.Truncate(Interval)
	if !bucket.After(h.last) {
		bucket = h.last.Add(Interval) // a clock that was set back must not name a minute twice
	}
	m := &store.Minute{Bucket: bucket}
	at := map[queueKey]int{}
	for i := range h.shards {
		for k, a := range h.shards[i].take().OldestFirst {
			at[k] = len(m.Queues)
			m.Queues = append(m.Queues, store.QueueMinute{Tenant: k.tenant, Queue: k.name, Activity: *a, Parked: -1})
		}
	}
	waiting := map[queueKey]int{}
	h.deps.Park.Parked(func(tenant uuid.UUID, queue string, polls int) {
		if h.deps.QueueExists(tenant, queue) { // skip scopes and queues that do not exist
			waiting[queueKey{tenant, queue}] = polls
		}
	})
	changed := func(k queueKey, n int) {
		i, ok := at[k]
		if !ok {
			i = len(m.Queues)
			m.Queues = append(m.Queues, store.QueueMinute{Tenant: k.tenant, Queue: k.name})
		}
		m.Queues[i].Parked = n
	}
	for k, n := range waiting {
		if h.parked[k] != n {
			changed(k, n)
		}
	}
	for k := range h.parked {
		if _, still := waiting[k]; !still {
			changed(k, 0)
		}
	}
	h.parked = waiting
	m.Process = h.process.sample(h, now)
	h.since = now
	if len(m.Queues) == 0 && m.Process.Requests == 0 && len(waiting) == 0 {
		return nil
	}
	h.last = bucket
	return m
}
