package broker

import (
	"slices"
	"time"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
)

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

// endOverBudget answers a pop that got no memory. A long poll ends empty, and its client polls again.
func (p *popping) endOverBudget() error {
	switch {
	case p.hungUp():
		return p.end(park.Gone)
	case p.q.Wait:
		return p.end(park.Deadline)
	}
	return httpapi.ErrResponseBudget
}
