package ephemeral

import (
	"slices"
	"sync"
	"time"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

var errMoved = &wire.Error{Code: wire.OwnerMoved}

// tenant holds a tenant's queues for the length of one lease.
type tenant struct {
	service *Service
	lease   store.EphemeralLease

	declaring sync.Mutex // keeps changes to declarations in the same order in PostgreSQL and in memory

	mu       sync.Mutex
	queues   map[string]*queue // nil once closed
	used     usage
	until    time.Time // when the lease ends
	lastUsed time.Time
}

// do runs f under the tenant's lock, or returns errMoved if the lease has ended.
func (t *tenant) do(f func(now time.Time) error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if t.queues == nil || now.After(t.until) {
		return errMoved
	}
	t.lastUsed = now
	return f(now)
}

// withQueue is do for one queue. A missing queue is created, and kept only if f succeeds.
func (t *tenant) withQueue(name string, grants *wire.Grants, f func(*queue, time.Time) error) error {
	return t.do(func(now time.Time) error {
		if q := t.queues[name]; q != nil {
			q.lastUsed = now
			return f(q, now)
		}
		if err := grants.Require(wire.FeatureEphemeral); err != nil {
			return err
		}
		limit := int64(maxQueues)
		if grants.EphemeralQueues != nil {
			limit = min(limit, *grants.EphemeralQueues)
		}
		if n := int64(len(t.queues)); n >= limit {
			return overQuota(wire.LimitEphemeralQueues, limit, n, "queues")
		}
		q := t.add(name)
		err := q.reserve(q.size(), grants.EphemeralBytes)
		if err == nil {
			err = f(q, now)
		}
		if err != nil {
			t.remove(q)
		}
		return err
	})
}

func (t *tenant) add(name string) *queue {
	q := &queue{tenant: t, name: name, options: t.service.cfg.Defaults, lastUsed: time.Now()}
	t.queues[name] = q
	t.service.queues.Add(1)
	return q
}

// declare applies a stored declaration.
func (t *tenant) declare(c wire.EphemeralConfig) {
	q := t.queues[c.Queue]
	if q == nil {
		q = t.add(c.Queue)
		q.charge(q.size().usage())
	}
	q.options, q.declared = c.Options, true
	if q.length > 0 {
		q.expireAt(time.Now()) // the TTL may have changed
	}
}

// remove frees a queue and ends its waiting pops.
func (t *tenant) remove(q *queue) {
	q.reset()
	q.charge(usage{})
	if q.timer != nil {
		q.timer.Stop()
	}
	for _, g := range q.groups {
		g.endPolls()
	}
	delete(t.queues, q.name)
	t.service.queues.Add(-1)
}

// close frees all queues and returns how many messages they held.
func (t *tenant) close() (lost int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.closeLocked()
}

func (t *tenant) closeLocked() (lost int) {
	for _, q := range t.queues {
		lost += q.length
		t.remove(q)
	}
	t.queues = nil
	return lost
}

// extend moves the end of the lease, and reports false if the tenant is closed.
func (t *tenant) extend(until time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if until.After(t.until) {
		t.until = until
	}
	return t.queues != nil
}

// collect removes the empty queues unused since cutoff; declared ones only lose their groups. It closes the tenant if
// nothing is in use, and reports whether it is still open.
func (t *tenant) collect(cutoff time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	inUse := t.lastUsed.After(cutoff)
	for _, q := range t.queues {
		switch {
		case q.length > 0, q.lastUsed.After(cutoff), slices.ContainsFunc(q.groups, func(g *group) bool { return len(g.waiters) > 0 }):
			inUse = true
		case q.declared:
			q.groups = nil
			q.reset()
		default:
			t.remove(q)
		}
	}
	if !inUse {
		t.closeLocked()
	}
	return t.queues != nil
}

func (t *tenant) ack(queue, group string, ack wire.EphemeralAck) (outcome string) {
	id, ok := parseID(ack.ID)
	if ok && id.epoch != t.service.epoch {
		return wire.EphemeralStale
	}
	q := t.queues[queue]
	if !ok || q == nil {
		return wire.EphemeralUnknown
	}
	q.lastUsed = t.lastUsed
	p, _ := q.partition(id.partition)
	g := q.group(group)
	if p == nil || g == nil {
		return wire.EphemeralUnknown
	}
	g.usedAt = t.lastUsed
	defer q.trim(p)
	return q.settle(p, g, id.position, ack.Failed)
}
