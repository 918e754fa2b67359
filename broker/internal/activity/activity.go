// Package activity records when each consumer group last polled and acknowledged. Requests only touch memory; a loop
// writes the times to the database, where other brokers and later processes find them.
package activity

import (
	"context"
	"hash/maphash"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/wait"
)

// Store is the part of the message store that this package uses.
type Store interface {
	RecordActivity(ctx context.Context, all []store.GroupActivity) error
}

const (
	// flushInterval is how often the times of groups that receive or acknowledge messages are written.
	flushInterval = 10 * time.Second
	// idleInterval is the same for groups whose polls find nothing, of which there may be very many.
	idleInterval = time.Minute
	rowsPerWrite = 1000
	writeTimeout = 5 * time.Second
	// shutdownTimeout bounds the last write of a broker that stops.
	shutdownTimeout = time.Second
	shardCount      = 32
)

// Key names a group on one queue or, if Queue is "", on the queues of a namespace or task.
type Key struct {
	store.Scope
	Queue, Group string
}

// OnQueue returns the key of a group on one queue.
func OnQueue(tenant uuid.UUID, queue, group string) Key {
	return Key{Scope: store.Scope{Tenant: tenant}, Queue: queue, Group: group}
}

// OfKafkaMembers returns the key of a Kafka group on all topics that it has committed on. Heartbeats name no topic.
func OfKafkaMembers(tenant uuid.UUID, group string) Key { return OnQueue(tenant, "", group) }

// Tracker holds the groups that have used this broker in the last two minutes. It is safe for concurrent use.
type Tracker struct {
	db     Store
	log    *slog.Logger
	seed   maphash.Seed
	shards [shardCount]shard
}

type shard struct {
	mu     sync.Mutex // guards groups and their fields
	groups map[Key]*group
	_      [48]byte // shards do not share cache lines
}

type group struct {
	shard     *shard
	open      int // polls in progress
	poll, ack time.Time
	written   time.Time // when the times were last taken to be written
	changed   bool      // since then
	busy      bool      // it has received or acknowledged messages since then
}

// New returns a tracker. With a nil db, times are kept in memory only.
func New(db Store, log *slog.Logger) *Tracker {
	t := &Tracker{db: db, log: log, seed: maphash.MakeSeed()}
	for i := range t.shards {
		t.shards[i].groups = map[Key]*group{}
	}
	return t
}

func (t *Tracker) lockShard(k Key) *shard {
	s := &t.shards[maphash.String(t.seed, k.Queue)%shardCount]
	s.mu.Lock()
	return s
}

func (s *shard) groupLocked(k Key) *group {
	g := s.groups[k]
	if g == nil {
		g = &group{shard: s}
		s.groups[k] = g
	}
	return g
}

// Poll is a pop in progress. Its group counts as polling until End.
type Poll struct{ g *group }

// Begin records the start of a pop.
func (t *Tracker) Begin(k Key) Poll {
	s := t.lockShard(k)
	defer s.mu.Unlock()
	g := s.groupLocked(k)
	g.open++
	return Poll{g}
}

// End records the end of a pop. Call it once.
func (p Poll) End(delivered bool) {
	g, now := p.g, time.Now()
	g.shard.mu.Lock()
	defer g.shard.mu.Unlock()
	g.open--
	g.poll, g.changed, g.busy = now, true, g.busy || delivered
}

// Acked records that the group has moved a cursor.
func (t *Tracker) Acked(k Key) {
	now := time.Now()
	s := t.lockShard(k)
	defer s.mu.Unlock()
	g := s.groupLocked(k)
	g.ack, g.changed, g.busy = now, true, true
}

// Update advances the stored times of a group to what this broker has seen since.
func (t *Tracker) Update(tenant uuid.UUID, stored *store.Group, now time.Time) {
	kafka := OfKafkaMembers(tenant, stored.Name)
	for _, k := range [...]Key{
		kafka,
		OnQueue(tenant, stored.Queue, stored.Name),
		{Scope: store.Scope{Tenant: tenant, Namespace: stored.Namespace}, Group: stored.Name},
		{Scope: store.Scope{Tenant: tenant, Task: stored.Task}, Group: stored.Name},
		{Scope: store.Scope{Tenant: tenant, Namespace: stored.Namespace, Task: stored.Task}, Group: stored.Name},
	} {
		if k == kafka && stored.Mode != "" { // a registered group reads this queue over HTTP
			continue
		}
		s := t.lockShard(k)
		if g := s.groups[k]; g != nil {
			stored.LastPoll, stored.LastAck = latest(stored.LastPoll, g.lastPoll(now)), latest(stored.LastAck, g.ack)
		}
		s.mu.Unlock()
	}
}

func (g *group) lastPoll(now time.Time) time.Time {
	if g.open > 0 {
		return now
	}
	return g.poll
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// Run writes the times until ctx ends, and then once more.
func (t *Tracker) Run(ctx context.Context) error {
	for now := range wait.Every(ctx, flushInterval) {
		t.flush(ctx, now)
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer cancel()
	t.flush(last, time.Now().Add(idleInterval))
	return nil
}

// flush writes the groups that are due at the given time. A failed write is not repeated: active groups are written
// again anyway, and a stopped one only appears to have stopped a little earlier.
func (t *Tracker) flush(ctx context.Context, dueAt time.Time) {
	due := t.takeDue(dueAt)
	if t.db == nil {
		return
	}
	for some := range slices.Chunk(due, rowsPerWrite) {
		writing, cancel := context.WithTimeout(ctx, writeTimeout)
		err := t.db.RecordActivity(writing, some)
		cancel()
		if err != nil {
			t.log.Debug("cannot save the last poll and ack times of consumer groups", "err", err)
			return
		}
	}
}

// takeDue returns the groups to write, and forgets those that have nothing more to write.
func (t *Tracker) takeDue(dueAt time.Time) (due []store.GroupActivity) {
	now := time.Now()
	for i := range t.shards {
		s := &t.shards[i]
		s.mu.Lock()
		for k, g := range s.groups {
			switch {
			case !g.busy && dueAt.Sub(g.written) < idleInterval:
			case g.changed || g.open > 0:
				due = append(due, store.GroupActivity{Scope: k.Scope, Queue: k.Queue, Group: k.Group, LastPoll: g.lastPoll(now), LastAck: g.ack})
				g.written, g.changed, g.busy = now, false, false
			default:
				delete(s.groups, k)
			}
		}
		s.mu.Unlock()
	}
	return due
}
