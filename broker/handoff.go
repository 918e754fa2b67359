package broker

import (
	"context"
	"time"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
)

// A handoff claims for a detached poll inside the commit of the push that it waits for, which saves a round trip and a
// commit. If that leases nothing, the poll claims as usual. See docs/design/delivery.md.

// maxHandoffBytes is the largest push batch that carries claims. A larger one would keep its polls waiting.
const maxHandoffBytes = 1 << 20

// handoff is a poll's claim in a push. The push's goroutine writes it, and the poll reads it after done is closed.
type handoff struct {
	waiter   *park.Waiter
	claim    store.Claim
	delivery store.DeliveryOptions
	segment  int // index in the push batch
	index    int // in the segment's Claims

	done   chan struct{}  // closed when the push has ended
	result *store.Claimed // nil if nothing was leased
	err    error          // of the push
}

// handoffPusher adds the claims of detached polls to each group commit of pushes.
type handoffPusher struct {
	groupcommit.Pusher
	b *Broker
}

// PushBundle implements groupcommit.Pusher.
func (h handoffPusher) PushBundle(ctx context.Context, segs []store.Segment) (verdicts []store.PushVerdict, err error) {
	defer h.b.overload.stored(segs, time.Now())
	handoffs := h.b.addClaims(segs)
	defer func() {
		for _, o := range handoffs {
			o.err = err
			close(o.done)
		}
	}()
	verdicts, err = h.Pusher.PushBundle(ctx, segs)
	if err != nil || len(verdicts) != len(segs) {
		return verdicts, err
	}
	for _, o := range handoffs {
		v := &verdicts[o.segment]
		if o.index < len(v.Claimed) && v.Claimed[o.index].Status == store.ClaimTook {
			o.result = &v.Claimed[o.index]
		}
		if o.delivery.Unordered && v.Status == store.PushStored {
			o.waiter.JobStored(v.LastOffset)
		}
	}
	return verdicts, nil
}

// addClaims wakes the polls that wait for the partitions of segs and adds their claims to the segments.
func (b *Broker) addClaims(segs []store.Segment) (all []*handoff) {
	if b.park.Waiting() == 0 || !fastPush(segs) || b.switches.PopsStopped() {
		return nil
	}
	for i := range segs {
		s := &segs[i]
		b.park.Expect(s.Tenant, s.Queue, s.PartitionID, func(poll any) bool {
			p := poll.(*popCall)
			if len(all) == maxClaimsPerBundle || p.getsMoreAfterCommit(segs, s) || !p.beginHandoff(s) {
				return false
			}
			p.claim.handoff.segment, p.claim.handoff.index = i, len(s.Claims)
			s.Claims, all = append(s.Claims, p.claim.handoff.claim), append(all, p.claim.handoff)
			return true
		})
	}
	return all
}

// getsMoreAfterCommit reports whether the poll could get other partitions of a push batch besides that of s. A handoff would
// give it only that one. Segments of other queues do not count.
func (p *popCall) getsMoreAfterCommit(segs []store.Segment, s *store.Segment) bool {
	if p.req.pinned || max(p.req.maxLeases, p.req.maxCandidates) <= 1 {
		return false
	}
	for i := range segs {
		if other := &segs[i]; other.Tenant == s.Tenant && other.Queue == s.Queue && other.PartitionID != s.PartitionID {
			return true
		}
	}
	return false
}

// fastPush reports whether a push batch is small and needs no search of a whole deduplication window.
func fastPush(segs []store.Segment) bool {
	var bytes int64
	for i := range segs {
		s := &segs[i]
		if bytes += s.RawBytes; bytes > maxHandoffBytes || s.DedupWindow > 0 && s.Verified.Incarnation == 0 {
			return false
		}
	}
	return true
}

// beginHandoff builds the claim of a detached poll and reserves its memory, if it can do so without waiting. It runs in
// the push's goroutine, under the park mutex.
func (p *popCall) beginHandoff(s *store.Segment) bool {
	queue := p.cachedQueue()
	if p.x.HangUp.Gone() || queue == nil || !p.mayShareCommit(queue) {
		return false
	}
	delivery := p.req.deliveryOptions(queue)
	if delivery.Unordered && (s.Count > 1 || queue.Options.RateLimit != "" || p.req.Conflation) {
		return false // a burst is divided among the polls after the commit, and the other two need an ordinary claim's checks
	}
	c := p.newClaim([]int64{s.PartitionID}, delivery)
	if !p.tryReserveMemory(&c) {
		return false
	}
	p.claim.handoff = &handoff{waiter: p.waiter, claim: c, delivery: delivery, done: make(chan struct{})}
	return true
}

// awaitHandoff waits for the push that carries the poll's claim, if there is one, and returns the claimed messages or
// nil.
func (p *popCall) awaitHandoff() *claimed {
	o := p.claim.handoff
	if o == nil {
		return nil
	}
	p.claim.handoff = nil
	<-o.done
	if o.result == nil {
		p.abandonClaim(&o.claim, o.err)
		p.x.ReleaseResponse()
		return nil
	}
	p.decayMemoryEstimate(o.claim.Memory)
	return p.collect(&o.claim, []string{p.req.key.Queue}, []store.DeliveryOptions{o.delivery}, []store.Claimed{*o.result})
}
