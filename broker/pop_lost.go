package broker

import (
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/batch"
	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/lease"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/wire"
)

// A client that has lost the response to a pop releases its leases by the pop's id. See "Lost responses" in docs/design/delivery.md.

// maxLostPopSearches is how many release requests of a tenant share a search.
const maxLostPopSearches = 256

var errPopReleased = wire.Errorf(wire.InvalidRequest, "this %s has been released; send a new one with each request", wire.HeaderPopID)

// readPopID makes the pop's leases carry a tag, if the request has an id.
func (p *popCall) readPopID() {
	id := wire.ParsePopID(p.x.Ctx.Request.Header.Peek(wire.HeaderPopID))
	if id == uuid.Nil || p.req.AutoAck {
		return
	}
	source := lease.Source{Queue: p.req.key.Queue, Group: p.req.Group}
	if p.req.scope != nil {
		source = lease.Source{Namespace: p.req.Namespace, Task: p.req.Task, Group: p.req.Group}
	}
	p.req.leaseIDs = lease.NewIDs(source.Tag(ownPopID(p.x, source.Queue, id)))
	p.noteLeases()
}

// noteLeases records the pop, and the partitions of its claims, for a later release.
func (p *popCall) noteLeases(claims ...*claimed) {
	if p.req.leaseIDs == nil {
		return
	}
	var partitions []int64
	for _, got := range claims {
		for i := range got.verdicts {
			partitions = append(partitions, got.verdicts[i].PartitionID)
		}
	}
	p.b.servedPops.Add(p.req.key.Tenant, p.req.leaseIDs.Tag, partitions)
}

// forgetIfRepeatable drops the record of a pop that has responded without messages, because a gateway may repeat it elsewhere.
func (p *popCall) forgetIfRepeatable() {
	if p.req.leaseIDs != nil && !p.delivered && !p.x.HangUp.Gone() {
		p.b.servedPops.Forget(p.req.key.Tenant, p.req.leaseIDs.Tag)
	}
}

func (r *popRequest) newLeaseID() uuid.UUID {
	var id uuid.UUID
	if r.leaseIDs == nil {
		id = httpkit.NewUUID()
	} else {
		id = r.leaseIDs.Next()
	}
	return r.leaseShare().Stamp(lease.MarkPrefetched(id, false))
}

// isLost reports whether the client has already released the pop.
func (p *popCall) isLost() bool {
	return p.req.leaseIDs != nil && p.b.lostPops.Has(p.req.key.Tenant, p.req.leaseIDs.Tag)
}

// releaseLostPops serves the release. It records the pops before it searches, so a claim of this broker either commits in time
// to be found, or is released by deliver.
func (b *Broker) releaseLostPops(x *httpapi.Exchange) error {
	lost, err := wire.ScanLostPops(x.Body)
	if err != nil {
		return err
	}
	if c := x.Caller.Confinement; c != nil {
		if lost.Group, err = c.GroupIn(lost.Queue, lost.Group); err != nil {
			return err
		}
	}
	tenant := x.Caller.Tenant
	source := lease.Source{Tenant: tenant, Queue: lost.Queue, Namespace: lost.Namespace, Task: lost.Task, Group: lost.Group}
	search := lostPopSearch{source: source}
	for _, id := range lost.PopIDs {
		search.tags = append(search.tags, source.Tag(ownPopID(x, lost.Queue, id)))
	}
	b.lostPops.Add(tenant, search.tags)
	found := b.batchers.lostPops.Do(x.Span, tenant, search)[0]
	if found.Err != nil {
		return found.Err
	}

	var groups []store.AckGroup
	for _, l := range found.Out {
		if !b.releases.Allow(source, l) {
			continue
		}
		groups = append(groups, store.AckGroup{
			Tenant: tenant, Partition: l.PartitionUID, Group: lost.Group, Lease: l.ID.String(),
			Items: []store.AckItem{{Offset: l.First}}, Unordered: l.Unordered,
		})
	}
	released, err := b.releaseUndelivered(x.Span, tenant, groups)
	if err != nil {
		return err
	}
	return x.JSON(wire.LostPopsReleased{Released: released})
}

// lostPopSearch asks for the leases of one release request.
type lostPopSearch struct {
	source lease.Source
	tags   []lease.Tag
}

// newLostPopSearches combines a tenant's searches, because after a crash all its consumers send one, which reads a whole queue.
func (b *Broker) newLostPopSearches() *batch.PerTenant[lostPopSearch, []lease.Tagged, struct{}] {
	return batch.NewPerTenant(batch.Config[lostPopSearch, []lease.Tagged, struct{}]{
		Run: b.searchLostPops, Max: maxLostPopSearches, Serial: true,
		Keys: func(lostPopSearch, func(struct{})) {}, Cost: func(lostPopSearch) int64 { return 1 }, Observe: func(int, time.Duration) {},
	})
}

// searchLostPops runs one statement for each source. All searches are of one tenant.
func (b *Broker) searchLostPops(searches []lostPopSearch, _ dbwork.LockWait) ([][]lease.Tagged, error) {
	if err := b.dbHealth.RefuseIfHung(); err != nil {
		return nil, err
	}
	ctx, cancel := b.resources.DBContext(searches[0].source.Tenant)
	defer cancel()
	tags := map[lease.Source][]lease.Tag{}
	for _, s := range searches {
		tags[s.source] = append(tags[s.source], s.tags...)
	}
	leases := map[lease.Source][]lease.Tagged{}
	for source := range tags {
		partitions, known := b.servedPops.Leased(source.Tenant, tags[source])
		if known && len(partitions) == 0 {
			continue
		}
		var err error
		if leases[source], err = b.db.TaggedLeases(ctx, source, tags[source], partitions); err != nil {
			return nil, b.explainSlowRead(err)
		}
	}

	results := make([][]lease.Tagged, len(searches))
	for i, s := range searches {
		for _, l := range leases[s.source] {
			if slices.Contains(s.tags, lease.TagOf(l.ID)) {
				results[i] = append(results[i], l)
			}
		}
	}
	return results, nil
}
