package broker

import (
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/cache"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/httpkit"
	"github.com/queengate/queengate/wire"
)

// claimed is a successful claim.
type claimed struct {
	queue    string // "" for a discovery pop
	worker   uuid.UUID
	lease    time.Duration   // the longest
	verdicts []store.Claimed // only those that took
	queues   []string        // of each verdict
	cached   *segment.Reader // of the segment that came without its blob
}

// attempt claims once from what is ready. looked says that there was something to look at, although nothing may have
// come of it.
func (p *popping) attempt() (got *claimed, looked bool, err error) {
	if err := p.b.dbHealth.RefuseIfHung(); err != nil {
		return nil, false, err
	}
	if p.scope != nil {
		return p.discover()
	}
	b := p.b
	queue, err := b.queue(p.key.Tenant, p.key.Queue)
	if err != nil {
		return nil, false, err
	}
	if err := p.prepare(queue); errors.Is(err, errQueueChanged) {
		return nil, true, nil
	} else if err != nil {
		return nil, false, err
	}
	p.settleForm()
	if err := p.ticket.Lookup(p.findPartition); err != nil {
		return nil, false, err
	}
	ids := p.take(queue)
	if len(ids) == 0 {
		return nil, false, nil
	}
	if queue == nil {
		// Something was pushed to a queue that was not there when we looked, or that is not there any more.
		b.names.Forget(p.key.Tenant, p.key.Queue)
		if queue, err = b.queue(p.key.Tenant, p.key.Queue); err == nil && queue == nil {
			p.ticket.Report(vanished(len(ids)))
		}
		return nil, true, err
	}
	if p.holds(queue) {
		switch w := p.hold(queue); {
		case w == park.Ready, w == park.Deadline && !p.waitsElsewhere():
			ids = p.take(queue)
		default:
			p.over, p.wake = true, w
			return nil, false, nil
		}
	}
	return p.claim(ids, []string{queue.Name}, []store.Gate{p.gate(queue)})
}

// wholeScope is the epoch of a scope's ring: a scope has no incarnations.
const wholeScope = 1

// discover is attempt for a scope.
func (p *popping) discover() (got *claimed, looked bool, err error) {
	b, s, ring := p.b, p.scope, p.ticket.Ring()
	if err := b.openScope(s); err != nil {
		return nil, false, err
	}
	group, seed := p.key.Group, p.seed()
	if err := ring.Prepare(wholeScope, func() ([]park.Pending, error) { return b.scanScope(s, ring, group, seed, nil) }); err != nil {
		return nil, false, err
	}
	if err := b.growScope(s, ring, group, seed); err != nil {
		return nil, false, err
	}
	p.settleForm()
	ids := p.ticket.Take(p.width)
	if len(ids) == 0 {
		return nil, false, nil
	}
	names := p.ticket.Hand()
	gates := make([]store.Gate, len(ids))
	for i, name := range names {
		queue, err := b.queue(p.key.Tenant, name)
		if err != nil {
			return nil, false, err
		}
		gates[i] = p.gate(queue)
	}
	return p.claim(ids, names, gates)
}

// take picks the partitions to claim. It stops at those that fill the batch, unless the ring's counts do not say what a
// claim yields or have just proved wrong.
func (p *popping) take(queue *store.Queue) []int64 {
	if g := p.gate(queue); p.missed || p.conflate || g.Delay > 0 || g.Window > 0 {
		return p.ticket.Take(p.width)
	}
	return p.ticket.TakeFor(p.width, p.budget)
}

func vanished(n int) []park.Outcome {
	out := make([]park.Outcome, n)
	for i := range out {
		out[i].Kind = park.Vanished
	}
	return out
}

// claim asks for the partitions in hand. queues and gates say where each belongs and what holds there, or have one
// element for all.
func (p *popping) claim(ids []int64, queues []string, gates []store.Gate) (*claimed, bool, error) {
	c := p.newClaim(ids, gates[0])
	if p.scope != nil {
		c.Gates = gates
	}
	cached := p.useCachedSegment(&c, p.ticket.Segment())
	verdicts, err := p.claimWithinBudget(c)
	if err != nil {
		p.unsure = p.q.AutoAck && wire.AsError(err).Outcome == wire.OutcomeUnknown
		return nil, true, err
	}
	got := p.collect(&c, queues, gates, verdicts)
	if got != nil {
		got.cached = cached
		if got.verdicts[0].Exhausted {
			return nil, true, p.deadLetterExhausted(got)
		}
	}
	return got, true, nil
}

// useCachedSegment spares a claim the segment at base of its first candidate, if that is cached. The caller keeps the
// reader, because the cache may evict it during the claim.
func (p *popping) useCachedSegment(c *store.Claim, base int64) *segment.Reader {
	cached := p.b.segments.Get(cache.SegmentKey{Life: c.Of.Life, Partition: c.Candidates[0], Base: base})
	if cached != nil {
		c.Cached = &store.StoredSegment{Base: base, Life: c.Of.Life}
	}
	return cached
}

// newClaim describes the pop to the store, with a new lease id.
func (p *popping) newClaim(ids []int64, g store.Gate) store.Claim {
	return store.Claim{
		Candidates: ids, Group: p.key.Group, Worker: p.share().Stamp(httpkit.NewUUID()),
		Of: g.Of, Lease: g.Lease, Delay: g.Delay, Window: g.Window, WindowFull: p.b.cfg.WindowFull, MaxDeliveries: g.MaxDeliveries,
		Budget: p.budget, Bytes: maxPopBytes, MaxPartitions: p.partitions, AutoAck: p.q.AutoAck, Conflate: p.conflate,
		Ready: len(ids) == 1 || p.scope == nil && !p.missed,
	}
}

// minClaimBytes is the least that a pop reserves for segments.
const minClaimBytes = 128 << 10

// claimWithinBudget reserves what the group's pops have needed lately, and claims. If that is too little the database
// takes nothing and reports the size, so a pop never waits for memory while it holds a lease.
func (p *popping) claimWithinBudget(c store.Claim) ([]store.Claimed, error) {
	c.Memory = max(p.ticket.Ring().ExpectedBytes(), minClaimBytes)
	for {
		if !p.reserve(c.Memory + int64(c.Budget)*httpapi.EnvelopeBytes) {
			return nil, httpapi.ErrResponseBudget
		}
		call := p.b.claims.Do(p.x.Span, p.key.Tenant, c)[0]
		i := slices.IndexFunc(call.Out, func(v store.Claimed) bool { return v.Status == store.ClaimTooLarge })
		if i < 0 {
			p.claimFitted(c.Memory)
			return call.Out, call.Err
		}
		p.x.ReleaseResponse()
		c.Memory = call.Out[i].Memory + call.Out[i].Memory/4 // room for messages that arrive meanwhile
	}
}

// claimFitted lowers the group's estimate a little. It decays until a claim corrects it.
func (p *popping) claimFitted(memory int64) { p.ticket.Ring().ExpectBytes(memory - memory/128) }

// reserve is reserveResponse for a pop, which stops waiting at its deadline or when its client hangs up.
func (p *popping) reserve(size int64) bool {
	budget, wait := p.b.responses, p.b.cfg.responseWait
	if !budget.TryAcquire(p.key.Tenant, size) {
		if p.q.Wait {
			wait = min(wait, time.Until(p.deadline))
		}
		if !budget.Acquire(p.key.Tenant, size, wait, p.gone()) {
			return false
		}
	}
	p.x.Reserved = size
	return true
}

var errNotCached = errors.New("not cached")

// cachedQueue returns the pop's queue, or nil if it is not cached or does not exist.
func (p *popping) cachedQueue() *store.Queue {
	queue, err := p.b.names.Queue(p.key.Tenant, p.key.Queue, func() (*store.Queue, error) { return nil, errNotCached })
	if err != nil {
		return nil
	}
	return queue
}

// mayShareCommit reports whether the short claim routine can serve the pop, as it must in the commit of a push or an ack.
func (p *popping) mayShareCommit(queue *store.Queue) bool {
	gate := p.gate(queue)
	return !p.q.AutoAck && !p.conflate && !p.holds(queue) && gate.Delay <= 0 && gate.Window <= 0
}

// tryReserve sets and reserves the memory of a claim, if it can do so without waiting.
func (p *popping) tryReserve(c *store.Claim) bool {
	c.Memory = max(p.ticket.Ring().ExpectedBytes(), minClaimBytes)
	size := c.Memory + int64(c.Budget)*httpapi.EnvelopeBytes
	if !p.b.responses.TryAcquire(p.key.Tenant, size) {
		return false
	}
	p.x.Reserved = size
	return true
}

// collect reports the verdicts of a claim to the ring and returns what was taken, or nil.
func (p *popping) collect(c *store.Claim, queues []string, gates []store.Gate, verdicts []store.Claimed) *claimed {
	p.report(queues, gates, verdicts)
	got := &claimed{worker: c.Worker, lease: c.Lease}
	if p.scope == nil {
		got.queue = queues[0]
	}
	for i, v := range verdicts {
		if v.Status == store.ClaimTook {
			at := min(i, len(gates)-1)
			got.verdicts, got.queues = append(got.verdicts, v), append(got.queues, queues[at])
			got.lease = max(got.lease, gates[at].Lease)
		}
	}
	if p.missed = len(got.verdicts) == 0; p.missed {
		return nil
	}
	p.ticket.Ring().Took(len(got.verdicts), int(count(got.verdicts)))
	return got
}

// report tells the ring what the claim found.
func (p *popping) report(queues []string, gates []store.Gate, verdicts []store.Claimed) {
	clock := &p.b.clock
	now := time.Now()
	out := make([]park.Outcome, len(verdicts))
	unregistered := false
	for i := range verdicts {
		v, o := &verdicts[i], &out[i]
		o.Last, o.Through = v.LastOffset, v.Through
		switch v.Status {
		case store.ClaimTook:
			o.Kind = park.Acked
			if !v.Expires.IsZero() {
				clock.learn(v.Expires.Add(-gates[min(i, len(gates)-1)].Lease), now)
				o.Kind, o.Until = park.Leased, clock.local(v.Expires)
				if n := len(v.Segments); n > 0 {
					o.Segment = v.Segments[n-1].Base
				}
			}
		case store.ClaimEmpty:
			o.Kind, o.Until, o.Through = park.Empty, clock.local(v.VisibleAt), v.After
			if gates[min(i, len(gates)-1)].Window > 0 {
				o.Full = int64(p.b.cfg.WindowFull)
			}
		case store.ClaimLeased:
			o.Kind, o.Until = park.Foreign, clock.local(v.Until)
		case store.ClaimMissing:
			o.Kind = park.Vanished
			p.b.names.Forget(p.key.Tenant, queues[min(i, len(queues)-1)])
			if p.pinned {
				p.ticket.Unpin()
			}
		case store.ClaimStale: // it is looked up again, and then its ring's partitions are worth what the database says
			p.b.names.Forget(p.key.Tenant, queues[min(i, len(queues)-1)])
			o.Kind = park.Skipped
		case store.ClaimUnregistered:
			unregistered = true
		default:
			o.Kind = park.Skipped
		}
	}
	p.ticket.Report(out)
	if unregistered {
		// The group was deleted while this pop was under way, here or by another broker: start over.
		p.b.park.ResetGroup(p.key)
	}
}

// leases reports whether the partition of the claim is leased.
func (c *claimed) leases(partition uuid.UUID) bool {
	return slices.ContainsFunc(c.verdicts, func(v store.Claimed) bool { return v.UID == partition && !v.Expires.IsZero() })
}

func count(vs []store.Claimed) (n int64) {
	for i := range vs {
		if vs[i].Status == store.ClaimTook {
			n += vs[i].Through - vs[i].After
		}
	}
	return n
}
