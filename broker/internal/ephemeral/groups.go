package ephemeral

import (
	"cmp"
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

// join returns the named group, subscribing it if it is new. At a limit of the queue or the plan, it takes the place of
// an idle group, which needs no further memory.
func (q *queue) join(name string, limit *int64) (*group, error) {
	if g := q.group(name); g != nil {
		g.usedAt = q.lastUsed
		return g, nil
	}
	if err := q.reserveGroup(limit); err != nil {
		idle := cmp.Or(q.longestIdleGroup(false), q.longestIdleGroup(true))
		if idle == nil || wire.AsError(err).Code != wire.EphemeralQuotaExceeded { // other tenants can fill the broker
			return nil, err
		}
		q.removeGroup(idle)
	}
	g := &group{name: name, index: len(q.groups), usedAt: q.lastUsed, waiters: map[string][]*poll{}}
	q.groups = append(q.groups, g)
	for _, p := range q.partitions {
		p.cursors = append(p.cursors, cursor{next: p.head})
	}
	q.charge(q.size().usage())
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
// while it waits for a message or holds a lease, and unless withBacklog is set, while it has pending messages.
func (q *queue) longestIdleGroup(withBacklog bool) (idle *group) {
	cutoff := q.lastUsed.Add(-q.tenant.service.cfg.IdleTime)
	for _, g := range q.groups {
		inUse := func(p *partition) bool { return len(p.cursors[g.index].leases) > 0 || !withBacklog && p.pending(g) > 0 }
		if g.usedAt.Before(cutoff) && len(g.waiters) == 0 && !slices.ContainsFunc(q.partitions, inUse) {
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
}
