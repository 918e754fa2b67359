package ephemeral

import (
	"slices"

	"github.com/queengate/queengate/wire"
)

func (q *queue) group(name string) *group {
	for _, g := range q.groups {
		if g.name == name {
			return g
		}
	}
	return nil
}

// join returns the named group, subscribing it if it is new. Idle groups give way if there is no room for it.
func (q *queue) join(name string, limit *int64) (*group, error) {
	if g := q.group(name); g != nil {
		g.usedAt = q.lastUsed
		return g, nil
	}
	for err := q.reserveGroup(limit); err != nil; err = q.reserveGroup(limit) {
		idle := q.longestIdleGroup()
		if idle == nil {
			return nil, err
		}
		q.removeGroup(idle)
	}
	g := &group{name: name, index: len(q.groups), usedAt: q.lastUsed, waiters: map[string][]*poll{}}
	q.groups = append(q.groups, g)
	for _, p := range q.partitions {
		p.cursors = append(p.cursors, cursor{next: p.head})
	}
	return g, nil
}

func (q *queue) reserveGroup(limit *int64) error {
	after := q.size()
	if after.groups++; after.groups > maxGroups {
		return wire.Errorf(wire.EphemeralQuotaExceeded, "the queue has %d groups, which is the maximum; reuse a group", maxGroups)
	}
	return q.reserve(after, limit)
}

// longestIdleGroup returns the group that has been unused for longest, and at least for the idle time, or nil. A group is in use
// while it waits for a message or holds a lease.
func (q *queue) longestIdleGroup() (idle *group) {
	cutoff := q.lastUsed.Add(-q.tenant.service.cfg.IdleTime)
	for _, g := range q.groups {
		hasLease := func(p *partition) bool { return len(p.cursors[g.index].leases) > 0 }
		if g.usedAt.Before(cutoff) && len(g.waiters) == 0 && !slices.ContainsFunc(q.partitions, hasLease) {
			idle, cutoff = g, g.usedAt
		}
	}
	return idle
}

// removeGroup unsubscribes a group without leases or waiters, and frees the messages that only it had not finished.
func (q *queue) removeGroup(g *group) {
	q.groups = slices.Delete(q.groups, g.index, g.index+1)
	for i, other := range q.groups {
		other.index = i
	}
	for _, p := range slices.Backward(q.partitions) { // backwards, because trim removes partitions
		c := p.cursors[g.index]
		for position := p.head; position < c.next; position++ {
			p.at(position).finished--
		}
		for _, retry := range c.retries { // delivered, but not finished
			p.at(retry.position).finished++
		}
		p.cursors = slices.Delete(p.cursors, g.index, g.index+1)
		q.trim(p)
	}
	q.charge(q.size().usage())
}
