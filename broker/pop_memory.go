package broker

import (
	"slices"
	"time"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
)

// claimWithinBudget reserves the response memory that the group's recent pops needed, and claims. If that is too little,
// the database leases nothing and reports the size, so a pop never waits for memory while it holds a lease.
func (p *popCall) claimWithinBudget(c store.Claim) ([]store.Claimed, error) {
	c.Memory = p.expectedMemory()
	for {
		if !p.reserveMemory(c.Memory + int64(c.Budget)*httpapi.EnvelopeBytes) {
			return nil, httpapi.ErrResponseBudget
		}
		call := p.b.batchers.claims.DoFor(&p.x.HangUp, p.x.Span, p.req.key.Tenant, c)[0]
		i := slices.IndexFunc(call.Out, func(v store.Claimed) bool { return v.Status == store.ClaimTooLarge })
		if i < 0 {
			p.decayMemoryEstimate(c.Memory)
			return call.Out, call.Err
		}
		p.x.ReleaseResponse()
		c.Memory = withHeadroom(call.Out[i].Memory)
	}
}

func (p *popCall) expectedMemory() int64 {
	return max(p.waiter.ReadySet().ExpectedBytes(), minClaimBytes)
}

// withHeadroom adds room for the messages that arrive before a claim that was too large is repeated.
func withHeadroom(memory int64) int64 { return memory + memory/4 }

// decayMemoryEstimate records slightly less than the memory that sufficed for a claim. The group's estimate thus shrinks
// until a claim is too large and raises it.
func (p *popCall) decayMemoryEstimate(memory int64) {
	p.waiter.ReadySet().ExpectBytes(memory - memory/128)
}

// reserveMemory waits for response memory, at most until the pop's deadline or its client's hang-up.
func (p *popCall) reserveMemory(size int64) bool {
	budget, wait := p.b.resources.Responses, p.b.cfg.responseWait
	if !budget.TryAcquire(p.req.key.Tenant, size) {
		if p.req.Wait {
			wait = min(wait, time.Until(p.req.deadline))
		}
		if !budget.Acquire(p.req.key.Tenant, size, wait, p.watchClient()) {
			return false
		}
	}
	p.x.Reserved = size
	return true
}

// tryReserveMemory sets and reserves the response memory of a claim, if it can do so without waiting.
func (p *popCall) tryReserveMemory(c *store.Claim) bool {
	c.Memory = p.expectedMemory()
	size := c.Memory + int64(c.Budget)*httpapi.EnvelopeBytes
	if !p.b.resources.Responses.TryAcquire(p.req.key.Tenant, size) {
		return false
	}
	p.x.Reserved = size
	return true
}
