package broker

import (
	"slices"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/httpkit"
	"github.com/queengate/queengate/wire"
)

// Every route that returns payloads reserves memory before it reads them and keeps it until the response is sent
// (docs/adr/0015-response-budget.md).

const (
	// envelopeBytes estimates the JSON around one payload.
	envelopeBytes = 512
	// minClaimBytes is the least that a pop reserves for segments.
	minClaimBytes = 128 << 10
	// smallResponse fits a socket's send buffer, so a slow client cannot keep it in memory.
	smallResponse = 16 << 10
	// maxPooledResponse keeps large buffers out of the server's pool, where no budget counts them.
	maxPooledResponse = 1 << 20
)

var errResponseBudget = &wire.Error{Code: wire.BrokerOverloaded, Detail: "too many large responses are being sent; try again", RetryAfter: time.Second}

// reserveResponse waits for size bytes of the response budget. A request calls it once.
func (b *Broker) reserveResponse(x *exchange, size int64) error {
	if size > 0 && !b.responses.Acquire(x.who.tenant, size, b.cfg.responseWait, nil) {
		return errResponseBudget
	}
	x.reserved = size
	return nil
}

// releaseResponse returns the request's reservation, if it has one.
func (b *Broker) releaseResponse(x *exchange) {
	if x.reserved > 0 {
		b.responses.Resize(x.who.tenant, x.reserved, 0)
		x.reserved = 0
	}
}

// holdUntilSent replaces the estimate of a finished request with the size of its response.
func (b *Broker) holdUntilSent(x *exchange) {
	if x.reserved == 0 {
		return
	}
	size := int64(len(x.ctx.Response.Body()))
	if size <= smallResponse {
		b.releaseResponse(x)
		return
	}
	b.responses.Resize(x.who.tenant, x.reserved, size)
	x.reserved = size
	x.ctx.SetUserValue("response budget", sending{b, x})
}

// sending is a response being written. fasthttp closes a request's user values when the write has ended or failed.
type sending struct {
	b *Broker
	x *exchange
}

// Close implements io.Closer.
func (s sending) Close() error {
	s.b.releaseResponse(s.x)
	return nil
}

// replySized is reply with status 200 for a body of about size bytes.
func (x *exchange) replySized(size int, fill func(dst []byte) []byte) {
	if size <= maxPooledResponse {
		x.reply(fasthttp.StatusOK, fill)
		return
	}
	x.ctx.Response.Header.SetContentType(httpkit.ContentTypeJSON)
	x.ctx.Response.SetBodyRaw(fill(make([]byte, 0, size+smallResponse)))
}

// claimWithinBudget reserves what the group's pops have needed lately, and claims. If that is too little the database
// takes nothing and reports the size, so a pop never waits for memory while it holds a lease.
func (p *popping) claimWithinBudget(c store.Claim) ([]store.Claimed, error) {
	ring := p.ticket.Ring()
	c.Memory = max(ring.ExpectedBytes(), minClaimBytes)
	for {
		if !p.reserve(c.Memory + int64(c.Budget)*envelopeBytes) {
			return nil, errResponseBudget
		}
		call := p.b.claims.doFor(p.x.span, p.key.Tenant, c)[0]
		i := slices.IndexFunc(call.out, func(v store.Claimed) bool { return v.Status == store.ClaimTooLarge })
		if i < 0 {
			ring.ExpectBytes(c.Memory - c.Memory/128) // the estimate decays until a claim corrects it
			return call.out, call.err
		}
		p.b.releaseResponse(p.x)
		c.Memory = call.out[i].Memory + call.out[i].Memory/4 // room for messages that arrive meanwhile
	}
}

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
	p.x.reserved = size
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
	return errResponseBudget
}
