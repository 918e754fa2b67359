package broker

import (
	"cmp"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/extend"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/lease"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// This file enforces a caller's wire.Confinement. A name outside it gets 403. An id outside it is treated as unknown, so that the
// response reveals nothing of another partition.

var errQueueMissing = wire.Errorf(wire.Forbidden, "the queue does not exist, and a token that is confined to a partition cannot create it")

// checkConfinedQuery checks the pop that a request is, or that it asks for with next=true.
func checkConfinedQuery(x *httpapi.Exchange) error {
	c, query := x.Caller.Confinement, x.Ctx.URI().QueryString()
	if x.Route.Cost == wire.CostDelivery {
		q, err := wire.ParsePopQuery(query)
		return cmp.Or(err, c.CheckPop(x.Params, q))
	}
	next, err := wire.ParseNextPop(query)
	if next == nil {
		return err
	}
	return c.CheckPop(next.Params, next.Query)
}

// confined reports whether the caller is confined in a queue of the push. Such a push is never spooled, because the drain would
// create its queue if that were missing by then.
func (p *pushBatch) confined() bool {
	c := p.caller.Confinement
	return c != nil && slices.ContainsFunc(p.groups, func(g *pushGroup) bool { return c.Confines(g.pair.Queue) })
}

// provision finds or creates partitions. It creates no queue in which the caller is confined.
func (p *pushBatch) provision(pairs []store.Pair) ([]store.Partition, error) {
	provisions, tenant, caps := p.b.batchers.provisions, p.caller.Tenant, p.caller.Caps
	if !p.confined() {
		return provisions.Do(tenant, pairs, caps)
	}
	ordinary := slices.DeleteFunc(slices.Clone(pairs), func(pair store.Pair) bool { return p.caller.Confinement.Confines(pair.Queue) })
	if len(ordinary) > 0 {
		if _, err := provisions.Do(tenant, ordinary, caps); err != nil {
			return nil, err
		}
	}
	caps.MaxQueues = new(int64(0)) // checked under the tenant's lock, so a concurrent deletion changes nothing
	found, err := provisions.Do(tenant, pairs, caps)
	if e := wire.AsError(err); e != nil && e.Limit != nil && e.Limit.Name == "queues" {
		return nil, errQueueMissing
	}
	return found, err
}

// partitionNames returns the names of the caller's tenant's partitions among ids. No grant covers the zero Pair of any other.
func (b *Broker) partitionNames(x *httpapi.Exchange, ids []uuid.UUID) (map[uuid.UUID]store.Pair, error) {
	if err := b.dbHealth.RefuseIfHung(); err != nil {
		return nil, err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	return b.db.PartitionNames(ctx, x.Caller.Tenant, ids)
}

// confineAcks takes the result of ackGroups. It refuses the groups of other partitions, and gives the rest their consumer group.
func (b *Broker) confineAcks(
	x *httpapi.Exchange, groups []store.AckGroup, indexes [][]int, results []wire.AckResult,
) (own []store.AckGroup, ownIndexes [][]int, _ error) {
	var ids []uuid.UUID
	for i := range groups {
		ids = append(ids, groups[i].Partition)
	}
	names, err := b.partitionNames(x, ids)
	if err != nil {
		return nil, nil, err
	}
	for i, g := range groups {
		name := names[g.Partition]
		g.Group = x.Caller.Confinement.ReadsAs(name.Queue, name.Partition, g.Group)
		if g.Group != "" && g.Lease != "" {
			own, ownIndexes = append(own, g), append(ownIndexes, indexes[i])
			continue
		}
		for _, at := range indexes[i] {
			results[at].Error, results[at].Code = store.AckNotOwned, ackCodes[store.AckNotOwned]
		}
	}
	b.fillOffsets(own)
	return own, ownIndexes, nil
}

// renewalFilter returns the filter for the caller's renewals, or nil if it may renew any lease of its tenant.
func (b *Broker) renewalFilter(x *httpapi.Exchange) extend.Filter {
	c := x.Caller.Confinement
	if c == nil {
		return nil
	}
	return func(held []*lease.Held) ([]*lease.Held, error) {
		var ids []uuid.UUID
		for _, h := range held {
			ids = append(ids, h.PartitionUID)
		}
		names, err := b.partitionNames(x, ids)
		return slices.DeleteFunc(held, func(h *lease.Held) bool {
			name := names[h.PartitionUID]
			return c.ReadsAs(name.Queue, name.Partition, h.Group) != h.Group
		}), err
	}
}

// ownPopID returns the id under which the caller's pop is recorded. That of a confined caller depends on its partition, so another
// user who sends the same id releases nothing.
func ownPopID(x *httpapi.Exchange, queue string, id uuid.UUID) uuid.UUID {
	own := x.Caller.Confinement.OwnPartitions(queue)
	if own == nil {
		return id
	}
	return uuid.NewSHA1(id, []byte(strings.Join(own, "\x00")))
}
