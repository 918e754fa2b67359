package proxy

import (
	"bytes"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// A long poll that gets no poll slot is forwarded as a pop that does not wait, and is refused only if that finds nothing.
// Idle polls of one queue therefore cannot keep another queue from being served. The refusal is the 429 of quota/limit_polls.go,
// with a Retry-After of at most noSlotRetry. If the plan sets max_delay_ms, the client gets an empty response instead.

const (
	// noSlotRetry bounds the Retry-After of that refusal, since a message may arrive long before a slot is free.
	noSlotRetry = 2 * time.Second
	// emptyRecheck is how often a pop that has found nothing is forwarded again.
	emptyRecheck = time.Second
	// emptyMemory is how long such a pop is remembered.
	emptyMemory = 2 * noSlotRetry
	// maxEmptyPops bounds how many are remembered. A forgotten one costs its cluster an extra pop.
	maxEmptyPops = 4096
)

// lacksSlot reports whether e says that all poll slots are taken. A plan without any slots refuses with another code.
func lacksSlot(e *wire.Error) bool {
	return e != nil && e.Code == wire.RateLimited && e.Limit != nil && e.Limit.Name == plans.LimitParked
}

// admitWithoutSlot admits a long poll that got no slot as a pop that does not wait, or else returns its refusal.
func (g *Gateway) admitWithoutSlot(ex *exchange, quotaReq *quota.Request, report quota.Report, refusal *wire.Error,
) (*quota.Admission, quota.Report, *wire.Error) {
	refusal = later(refusal, &report, max(0, refusal.RetryAfter-noSlotRetry))
	now := time.Now()
	if !g.emptyPops.due(ex.popKey(), now) {
		return nil, report, refusal
	}
	ex.noSlot, quotaReq.Wait = refusal, false
	return g.limiter.Admit(ex.cluster, quotaReq, now)
}

// forwardWithoutSlot forwards a long poll that admitWithoutSlot has admitted, and responds.
func (g *Gateway) forwardWithoutSlot(ctx *fasthttp.RequestCtx, c *clientConn, quotaReq *quota.Request) {
	ex := &c.ex
	ex.pop.Wait = false
	g.callBroker(ctx, c, nil, quotaReq)
	ex.pop.Wait = true
	if ex.admission == nil { // callBroker has responded, which it does not if the pop found nothing or its cell failed
		g.emptyPops.remove(ex.popKey())
		return
	}
	g.emptyPops.add(ex.cluster.ID, ex.popKey(), time.Now())
	g.settle(ex, quota.Outcome{})
	g.refuse(ctx, c, ex.noSlot)
}

// foundNothing reports whether a is the empty response to a long poll without a slot.
func (ex *exchange) foundNothing(a *upstream.Response) bool {
	switch {
	case ex.noSlot == nil:
		return false
	case a.Status() != fasthttp.StatusOK:
		return a.Status() == fasthttp.StatusNoContent
	case ex.route.Op == wire.OpEphemeralPop:
		return bytes.Equal(a.Peek(), ex.emptyPop())
	}
	return a.HTTP.Header.Peek(wire.HeaderDelivered) == nil
}

// popKey is the same for pops that read the same messages in the same way.
func (ex *exchange) popKey() uint64 {
	q := ex.pop
	q.Timeout, q.Leases, q.Prefetch = 0, 0, 0
	key := append(make([]byte, 0, 256), ex.cluster.ID[:]...)
	key = append(wire.AppendPath(key, ex.route, ex.params), '?')
	return xxhash.Sum64(ex.appendPopQuery(key, q))
}

// emptyPops remembers which pops without a slot have found nothing, so that any number of idle workers of a queue take one
// request per emptyRecheck from their plan. Safe for concurrent use.
type emptyPops struct {
	mu      sync.Mutex
	checked *fair.Map[uuid.UUID, uint64, time.Time] // by cluster and popKey
}

func newEmptyPops() *emptyPops {
	return &emptyPops{checked: fair.NewMap[uuid.UUID, uint64, time.Time](maxEmptyPops, emptyMemory)}
}

// due reports whether a pop should be forwarded. If it has lately found nothing, only one caller per emptyRecheck gets true.
func (p *emptyPops) due(key uint64, now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch checked := p.checked.Get(key); {
	case checked == nil || now.Sub(*checked) > emptyMemory:
	case now.Sub(*checked) < emptyRecheck:
		return false
	default:
		*checked = now
	}
	return true
}

func (p *emptyPops) add(cluster uuid.UUID, key uint64, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.checked.Put(cluster, key, now, 1)
}

func (p *emptyPops) remove(key uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.checked.Remove(key)
}
