package broker

import (
	"cmp"
	"slices"
	"time"

	"github.com/queengate/queengate/broker/internal/cache"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/lease"
	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// A pop with leases=N serves up to N workers. It makes an ordinary claim for each, with its own lease id and scheduling
// cost, so the database cannot tell it from N pops. See docs/design/delivery.md.

// maxLeasesPerPop lets the claims of one pop fit in one commit.
const maxLeasesPerPop = maxClaimsPerBundle

// topUpFraction limits the time that a pop spends on getting more leases. It claims a second time only if the first took
// less than the lease time divided by this.
const topUpFraction = 16

// leaseSet collects the leases of one attempt.
type leaseSet struct {
	pop    *popCall
	queue  *store.Queue // nil for a discovery pop
	batch  int          // messages per lease
	memory int64        // bytes of segments that one claim may read
	began  time.Time
	got    []*claimed
	used   int64 // sum of memory over got

	acks *jobAcks // for the next round to carry, or nil

	// What the latest round found.
	tooLarge bool // a claim needed more memory
	missed   bool // a claim delivered nothing, or an unordered partition has more
}

func (p *popCall) newLeaseSet(queue *store.Queue) leaseSet {
	s := leaseSet{pop: p, queue: queue, batch: p.req.maxMessages, memory: p.expectedMemory(), began: time.Now()}
	if queue != nil && queue.Options.Unordered {
		s.batch = min(s.batch, max(queue.Options.MaxBatch, 1))
	}
	return s
}

// declareLeases tells the ready set how much a long poll can take, so that other pops leave it its part of a burst. queue may be nil.
func (p *popCall) declareLeases(queue *store.Queue) {
	if p.req.Wait && p.req.maxLeases > 1 && (queue == nil || !p.req.waitsForFullBatch(queue)) {
		p.waiter.WantLeases(min(p.req.Leases, p.req.maxLeases), p.req.maxMessages)
	}
}

// claimLeases claims for a pop that may get several leases. The ready set's counts can be wrong, for example after leases
// have expired. If the first round of claims shows that, a second one tops up the response.
func (p *popCall) claimLeases(queue *store.Queue) claimAttempt {
	s := p.newLeaseSet(queue)
	for len(s.got) == 0 {
		// As in claimWithinBudget, the pop waits for memory only while it holds no lease.
		if p.x.ReleaseResponse(); !p.reserveMemory(s.responseBytes(1)) {
			return claimAttempt{err: httpapi.ErrResponseBudget}
		}
		if err := s.claim(p.waiter.ReserveLeases(s.room())); len(s.got) == 0 && (err != nil || !s.tooLarge) {
			p.claim.lastWasEmpty = true
			return claimAttempt{retry: true, err: err}
		}
	}
	return claimAttempt{got: s.topUp()}
}

// topUp runs the second round if it may add to the leases of the first, and returns them all.
func (s *leaseSet) topUp() []*claimed {
	if s.missed && !s.pop.x.HangUp.Gone() && time.Since(s.began) < s.got[0].lease/topUpFraction {
		if err := s.claim(s.topUpCandidates()); err != nil {
			s.pop.waiter.Return(databaseBackoff) // the next pop reports the error if it persists
		}
	}
	s.pop.claim.responseFull = s.room() == 0
	s.pop.decayMemoryEstimate(s.memory)
	return s.got
}

// room returns how many more leases fit in the response. The first always does.
func (s *leaseSet) room() int {
	n := min(s.pop.req.maxLeases, s.pop.b.cfg.MaxPopMessages/s.batch) - len(s.got)
	return max(min(n, int((maxPopBytes-s.used)/s.memory)), 1-len(s.got), 0)
}

// responseBytes returns the response memory for the leases so far and n more.
func (s *leaseSet) responseBytes(n int) int64 {
	return s.used + int64(n)*s.memory + int64((len(s.got)+n)*s.batch)*httpapi.EnvelopeBytes
}

// topUpCandidates reserves the candidates of the second round. It repeats those of an unordered queue to fill the response,
// because the database only estimates how many jobs are left, and a surplus claim on the same cursor reads nothing. If
// the work was divided, a surplus claim would take another poll's job.
func (s *leaseSet) topUpCandidates() []park.Candidate {
	n := s.room()
	all := s.pop.waiter.ReserveLeases(n)
	if len(all) > 0 && s.queue != nil && s.queue.Options.Unordered && !s.pop.waiter.Divided() {
		for i := 0; len(all) < n; i++ {
			all = append(all, all[i])
		}
	}
	return all
}

// claim runs one round: a claim for each candidate, or for as many as the free response memory allows. It may both add
// leases and return an error. If no claim was decided, the candidates stay reserved.
func (s *leaseSet) claim(candidates []park.Candidate) error {
	p, n := s.pop, len(candidates)
	for n > 0 && !p.x.TryGrowResponse(s.responseBytes(n)) {
		n /= 2
	}
	queues, options, err := s.options(candidates[:n])
	if err != nil {
		return err
	}
	claims, cached := make([]store.Claim, n), make([]cache.Segment, n)
	for i, c := range candidates[:n] {
		claims[i] = p.newClaim([]int64{c.Partition}, options[i])
		claims[i].Budget, claims[i].Memory = s.batch, s.memory
		if p.req.Prefetch > 0 && len(s.got)+i >= p.req.Leases { // the leases of free workers come first
			claims[i].Prefetch, claims[i].Worker = true, lease.MarkPrefetched(claims[i].Worker, true)
		}
		cached[i] = p.useCachedSegment(&claims[i], c.Segment)
	}

	verdicts, failures := make([]store.Claimed, n), 0
	for i, call := range s.commit(claims) {
		if call.Err != nil {
			p.abandonClaim(&claims[i], call.Err)
			verdicts[i].Status, err, failures = store.ClaimSkipped, call.Err, failures+1
		} else {
			verdicts[i] = call.Out[0]
		}
		if v := &verdicts[i]; claims[i].Prefetch && v.Status == store.ClaimSkipped && v.Left != nil {
			p.stopPrefetch(v)
		}
	}
	if err != nil && failures == n {
		return err
	}
	s.review(verdicts)
	p.report(queues, options, verdicts)

	for i := range verdicts {
		v := &verdicts[i]
		if v.Status != store.ClaimTook {
			continue
		}
		got := p.newClaimed(&claims[i], queues[i:i+1], options[i:i+1], verdicts[i:i+1])
		if got.cached = cached[i]; v.Exhausted {
			err = cmp.Or(err, p.deadLetterExhausted(got))
		} else {
			s.got, s.used = append(s.got, got), s.used+claims[i].Memory
		}
	}
	return err
}

// review records what a round has found. It raises the group's memory estimate before the candidates are reported, because
// a partition that was too large then goes to the next waiter. Two polls would otherwise pass it back and forth.
func (s *leaseSet) review(verdicts []store.Claimed) {
	s.tooLarge, s.missed = false, false
	for i := range verdicts {
		v := &verdicts[i]
		s.missed = s.missed || v.Status != store.ClaimTook || v.Exhausted || v.Left != nil && v.Left.Messages > 0
		if v.Status == store.ClaimTooLarge {
			s.tooLarge, s.memory = true, max(s.memory, withHeadroom(v.Memory))
			s.pop.waiter.ReadySet().ExpectBytes(s.memory)
		}
	}
}

// options returns the queue name and the delivery options of each candidate.
func (s *leaseSet) options(candidates []park.Candidate) ([]string, []store.DeliveryOptions, error) {
	n := len(candidates)
	if s.queue != nil {
		return slices.Repeat([]string{s.queue.Name}, n), slices.Repeat([]store.DeliveryOptions{s.pop.req.deliveryOptions(s.queue)}, n), nil
	}
	names := make([]string, n)
	for i, c := range candidates {
		names[i] = c.Queue
	}
	options, err := s.pop.optionsOf(names)
	return names, options, err
}

// mergeLeases joins the responses of single leases into the first of them.
func mergeLeases(parts []*wire.PopAnswer) *wire.PopAnswer {
	first, more := parts[0], 0
	for _, a := range parts[1:] {
		more += len(a.Messages)
	}
	first.Messages = slices.Grow(first.Messages, more)
	for i, a := range parts[1:] {
		if !slices.ContainsFunc(parts[:i+1], func(earlier *wire.PopAnswer) bool { return earlier.PartitionID == a.PartitionID }) {
			first.PartitionsClaimed++
		}
		for _, m := range a.Messages {
			m.LeaseID, m.LeaseExpiresAt = a.LeaseID, a.LeaseExpiresAt
			first.Messages = append(first.Messages, m)
		}
	}
	return first
}
