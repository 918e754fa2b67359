package ephemeral

import (
	"maps"
	"slices"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/wire"
)

func (s *Service) list(x *httpapi.Exchange) error {
	return s.respondAtOwner(x, func(t *tenant) (any, error) {
		rows := make([]wire.EphemeralQueue, 0, len(t.queues))
		for _, name := range slices.Sorted(maps.Keys(t.queues)) {
			q := t.queues[name]
			rows = append(rows, wire.EphemeralQueue{
				Queue: name, Tier: q.tier(), Depth: q.length, Bytes: q.bytes,
				Partitions: len(q.partitions), Groups: len(q.groups), Drops: q.drops, Options: q.options, Version: q.version(),
			})
		}
		// cellBytes is the caller's own total: the cell's would reveal other tenants' activity.
		return map[string]any{"queues": rows, "count": len(rows), "cellBytes": t.used.payload}, nil
	})
}

func (s *Service) depth(x *httpapi.Exchange) error {
	group, err := wire.ParseEphemeralDepth(x.Ctx.URI().QueryString())
	if err != nil {
		return err
	}
	return s.respondAtOwner(x, func(t *tenant) (any, error) {
		q := t.queues[x.Params[0]]
		if q == nil {
			return nil, &wire.Error{Code: wire.EphemeralQueueNotFound}
		}
		return q.depth(group), nil
	})
}

// version identifies the declared options. It is 0 for an implicit queue, which has none.
func (q *queue) version() int64 {
	if !q.declared {
		return 0
	}
	return wire.SettingsVersion(q.options)
}

func (q *queue) tier() string {
	if q.declared {
		return "declared"
	}
	return "implicit"
}

// depth reports the backlog of a group. For "" that is the named group furthest behind, or else queue mode.
func (q *queue) depth(name string) wire.EphemeralDepth {
	d := wire.EphemeralDepth{
		Queue: q.name, Tier: q.tier(), Bytes: q.bytes,
		Partitions: []wire.EphemeralPartitionDepth{}, Groups: []wire.EphemeralGroupDepth{},
	}
	shown, most := q.group(wire.QueueModeGroup), -1
	for _, g := range q.groups {
		pending := 0
		for _, p := range q.partitions {
			pending += p.pending(g)
		}
		d.Groups = append(d.Groups, wire.EphemeralGroupDepth{Group: g.name, Pending: pending, Skipped: g.skipped})
		if g.name != wire.QueueModeGroup && pending > most {
			shown, most = g, pending
		}
	}
	if name != "" {
		d.Group, shown = &name, q.group(name)
	}
	for _, p := range q.partitions {
		pending := p.pending(shown)
		d.Partitions = append(d.Partitions, wire.EphemeralPartitionDepth{Partition: p.name, Pending: pending, Bytes: p.bytes})
		d.Pending += pending
		d.PartitionsPending += min(pending, 1)
	}
	return d
}
