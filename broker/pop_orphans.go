package broker

import (
	"cmp"
	"context"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/lease"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/tracing"
	"github.com/queengate/queengate/wire"
)

// abandonClaim has the claim's lease released in the background, if err leaves it unknown whether the claim has committed.
func (p *popCall) abandonClaim(c *store.Claim, err error) {
	if err == nil || wire.AsError(err).Outcome != wire.OutcomeUnknown {
		return
	}
	l := lease.Lookup{Tenant: p.req.key.Tenant, ID: c.Worker}
	if c.Unordered {
		p.b.orphans.Add(l)
		return
	}
	for _, id := range c.Candidates {
		l.Cursor = lease.Cursor{Partition: id, Group: c.Group}
		p.b.orphans.Add(l)
	}
}

func (b *Broker) findOrphans(ctx context.Context, lookups []lease.Lookup) ([]*lease.Held, error) {
	if err := b.dbHealth.RefuseIfHung(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, httpapi.DBTimeout)
	defer cancel()
	return b.features.extensions.FindLeases(ctx, lookups)
}

// releaseOrphan ends a lease without counting a delivery attempt.
func (b *Broker) releaseOrphan(h *lease.Held, unordered bool) {
	c := &b.batchers.acks.Do(tracing.Span{}, h.Tenant, store.AckGroup{
		Tenant: h.Tenant, Partition: h.PartitionUID, Group: h.Group, Lease: h.ID.String(), Undelivered: true, Unordered: unordered,
		Items: []store.AckItem{{Status: wire.AckRetry, Offset: h.First, DelayGiven: true}},
	})[0]
	if err := cmp.Or(c.Err, c.Out.Err); err != nil {
		b.log.Warn("cannot release the lease of a failed claim", "tenant", h.Tenant, "err", err)
		return
	}
	b.announceAck(&c.In, &c.Out)
}
