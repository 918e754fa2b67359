package broker

import (
	"github.com/queengate/queengate/broker/internal/lease"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// A busy worker may lease jobs for which it has no free handler yet, and return those that it does not start. See
// "Prefetching" in docs/design/unordered.md.

// allowsPrefetch reports whether the queue's options let the pop's jobs wait in a worker's buffer.
func (p *popCall) allowsPrefetch() bool {
	if p.req.scope != nil {
		return false
	}
	queue := p.cachedQueue()
	if queue == nil {
		return false
	}
	o := &queue.Options
	limited := o.RateLimit != "" || o.MaxLeases > 0
	fewDeliveries := o.MaxDeliveries == 1 || o.MaxDeliveries == 2 // a crash would count against the jobs that only waited
	return o.Unordered && o.MaxBatch <= 1 && !limited && !fewDeliveries
}

// addPrefetch adds the prefetched leases that the pop may get to those of its free workers.
func (p *popCall) addPrefetch() {
	req := &p.req
	req.mayOfferPrefetch = !p.b.cfg.Tenancy || len(p.x.Ctx.Request.Header.Peek(wire.HeaderPrefetch)) > 0
	if req.Prefetch > 0 && p.allowsPrefetch() {
		req.maxLeases = min(req.Leases+req.Prefetch, maxLeasesPerPop)
	}
}

// wantsNothing reports a pop without free workers that may not prefetch.
func (r *popRequest) wantsNothing() bool { return r.OnlyPrefetches() && r.maxLeases == 0 }

// stopPrefetch handles a partition whose next job needs a free worker. It goes to the front of the ready set, where it also ends the
// prefetching of other pops, until a free worker's claim takes it. Filling the response from other partitions would starve it.
func (p *popCall) stopPrefetch(v *store.Claimed) {
	v.Left = nil // so it is reported as skipped
	p.req.maxLeases = min(p.req.maxLeases, p.req.Leases)
	p.req.mayOfferPrefetch = false
}

// offersPrefetch reports whether a response with that many leases lets its client prefetch. It must be full, because
// otherwise the queue is almost empty.
func (p *popCall) offersPrefetch(leases int) bool {
	full := leases == p.req.maxLeases || p.claim.responseFull
	return full && p.req.mayOfferPrefetch && p.allowsPrefetch()
}

// returnsPrefetched reports whether an ack gives a prefetched job back, which counts as no delivery. For any other lease it
// is a retry, so a client cannot keep a job at its first attempt for ever.
func returnsPrefetched(g *store.AckGroup) bool {
	if len(g.Items) > 1 || !g.Items[0].Unstarted {
		return false
	}
	id, valid := store.ParseLease(g.Lease)
	return valid && lease.IsPrefetched(id)
}
