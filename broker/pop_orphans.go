package broker

import (
	"github.com/queengate/queengate/broker/internal/lease"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/telemetry/tracing"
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

func (b *Broker) releaseOrphan(h *lease.Held, unordered bool) {
	b.releaseLeases(b.log, tracing.Span{}, store.AckGroup{
		Tenant: h.Tenant, Partition: h.PartitionUID, Group: h.Group, Lease: h.ID.String(), Items: []store.AckItem{{Offset: h.First}}, Unordered: unordered,
	})
}
