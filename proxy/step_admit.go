package proxy

import (
	"context"
	"io"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/tracing"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/proxy/internal/longpoll"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// fingerprintBytes is how much of each end of a body goes into its fingerprint.
const fingerprintBytes = 1 << 10

// fingerprint is the same for a request and its retries, on every gateway. A collision only mixes up the priorities of
// two requests of one cluster.
func fingerprint(ctx *fasthttp.RequestCtx, ex *exchange, body []byte) uint64 {
	var h xxhash.Digest
	h.ResetWithSeed(uint64(len(body)))
	front := min(len(body), fingerprintBytes)
	_, _ = h.WriteString(ex.subject) // writes to a digest cannot fail
	_, _ = h.Write(ctx.Request.Header.RequestURI())
	_, _ = h.Write(body[:front])
	_, _ = h.Write(body[max(front, len(body)-fingerprintBytes):])
	return h.Sum64() | 1
}

// headCost is the cost by which a request is checked before its body is read. Timers may use the producers' share.
func headCost(r *wire.Route) wire.Cost {
	if r.Op == wire.OpTimers {
		return wire.CostMessages
	}
	return r.Cost
}

// checkRequestRate refuses a request whose rate is used up. It takes nothing from the plan; admit does. Dashboard reads and
// scoped tokens have budgets of their own.
func (g *Gateway) checkRequestRate(ex *exchange) (e *wire.Error) {
	switch {
	case ex.dashboardRead():
		return ex.load.Dashboard.Take(ex.principal.User, ex.start)
	case ex.hasScopedToken():
		return ex.load.ScopedTokens.Take(ex.start)
	}
	if ex.report, e = g.gate.AskHead(ex.cluster, ex.principal.Key, headCost(ex.route), ex.start); e != nil {
		endAdmission(ex.span.Child(spanAdmission, tracing.Internal), &ex.report, e)
	}
	return e
}

// drainRefused reads the small body of a request that was refused on its headers, so that the connection can be kept,
// and returns the refusal to send. A request that was refused for a rate gets a place in the waitlist.
func (g *Gateway) drainRefused(ctx *fasthttp.RequestCtx, ex *exchange) *wire.Error {
	e, stream := ex.refusal, ctx.RequestBodyStream()
	if e.Close {
		return e
	}
	var body []byte
	enlist := e.Code == wire.RateLimited && ex.cluster != nil
	if ex.headers.HasBody && stream != nil {
		size := int64(ctx.Request.Header.ContentLength())
		if enlist && size > 0 && size <= maxIgnoredBody && usesBody(ex.route.Op) && !ex.headers.Gzip {
			if buf := capacity.NewBuffer(g.budget, ex.load, size); buf != nil {
				defer buf.Release()
				body = buf.Bytes[:size]
			}
		}
		if _, err := io.ReadFull(stream, body); err != nil || !drainBody(stream, max(ex.drainLimit, maxIgnoredBody)) {
			return closing(e)
		}
		enlist = enlist && int64(len(body)) == size // without its body, the retry would not be recognised
	}
	if enlist {
		ask := quota.Ask{Cost: headCost(ex.route), Key: ex.principal.Key, Fingerprint: fingerprint(ctx, ex, body)}
		g.gate.HeadRefused(ex.cluster, &ask, &ex.report, e, time.Now())
	}
	return e
}

// The errors of a request whose wait for a rate was interrupted. refuse knows both.
var (
	errHungUp   = &wire.Error{Code: wire.Internal}
	errDraining = &wire.Error{Code: wire.Draining, RetryAfter: unavailableRetry, Outcome: wire.OutcomeNone, Close: true}
)

// admit charges a request to its plan, waiting up to maxDelay for a rate limit.
func (g *Gateway) admit(ctx *fasthttp.RequestCtx, c *clientConn, ask *quota.Ask, body []byte, maxDelay time.Duration) *wire.Error {
	ex := &c.ex
	ask.Fingerprint = fingerprint(ctx, ex, body)
	if maxDelay > 0 && (len(body) == 0 || g.budget.MayDelay(ex.load)) {
		if ask.DelayUntil = ex.start.Add(maxDelay); ask.Wait {
			ask.DelayUntil = earliest(ask.DelayUntil, ask.Deadline)
		}
	}
	var e *wire.Error
	var interrupted error
	if ex.admission, ex.report, e = g.tryAdmit(ex, ask); ex.report.Delay != nil {
		e, interrupted = g.delay(c, ask)
	}
	ex.recordDemand(ask, e)
	switch {
	case interrupted == longpoll.ErrClientGone:
		return errHungUp
	case interrupted == longpoll.ErrDraining:
		return errDraining
	case e != nil:
		g.explainStorage(ex, e)
	}
	return e
}

// tryAdmit asks the gate for the whole cost at once. A request that may create queues or partitions first loads the
// cluster's counts. A refusal for a count or for storage is retried once with fresh figures, because other gateways delete
// too and retained bytes are an estimate.
func (g *Gateway) tryAdmit(ex *exchange, ask *quota.Ask) (*quota.Admission, quota.Report, *wire.Error) {
	if ex.dashboardRead() || ex.hasScopedToken() && ex.onlyReads() {
		return nil, quota.Report{}, nil
	}
	ask.SkipRequestRates = ex.hasScopedToken()
	ctx := context.Background() // the gate bounds its listings itself
	span := ex.span.Child(spanAdmission, tracing.Internal)
	counts := len(ask.Pairs) > 0
	if counts {
		if err := g.gate.EnsureSeeded(ctx, ex.cluster); err != nil {
			g.log.Debug("cannot load queue and partition counts", "cluster", ex.cluster.Slug, "err", err)
		}
	}
	a, report, e := g.gate.Admit(ex.cluster, ask, time.Now())
	if ex.hold > 0 && e != nil && e.Limit != nil && e.Limit.Name == plans.LimitParked {
		ex.hold, ask.Wait = 0, false // a fetch without a slot returns what there is
		a, report, e = g.gate.Admit(ex.cluster, ask, time.Now())
	}
	if ex.waits() && lacksSlot(e) {
		a, report, e = g.admitWithoutSlot(ex, ask, report, e)
	}
	if counts && e != nil && e.Limit != nil && (e.Limit.Name == plans.LimitQueues || e.Limit.Name == plans.LimitPartitions) &&
		e.Limit.Limit > 0 && g.gate.Recount(ctx, ex.cluster) {
		a, report, e = g.gate.Admit(ex.cluster, ask, time.Now())
	}
	if e != nil && e.Code == wire.StorageQuotaExceeded && e.Limit.Limit > 0 && g.gate.Remeasure(ctx, ex.cluster) {
		a, report, e = g.gate.Admit(ex.cluster, ask, time.Now())
	}
	endAdmission(span, &report, e)
	return a, report, e
}

// delay holds a request until it is admitted, refused or interrupted. Like a parked poll, it is interrupted when its client
// hangs up, its credential or cluster stops being valid, or the gateway drains.
func (g *Gateway) delay(c *clientConn, ask *quota.Ask) (refusal *wire.Error, interrupted error) {
	ex := &c.ex
	ask.Delay = ex.report.Delay
	defer func() { g.gate.EndDelay(ask.Delay, time.Now()) }()
	parked := g.park(c, ask.DelayUntil)
	defer g.parked.Remove(parked)
	if !ex.unacked {
		defer c.WatchHangUp(func() { parked.Cancel(longpoll.ErrClientGone) })()
	}
	for ex.report.Delay != nil {
		select {
		case <-ask.Delay.Turn:
		case <-time.After(ask.Delay.Sleep):
		case <-parked.Done():
		}
		if interrupted = parked.Err(); interrupted != nil {
			ex.report = quota.Report{}
			return parked.Refusal(), interrupted
		}
		if current := g.book.Snapshot().ClusterByID(ex.cluster.ID); current != nil {
			ex.cluster = current // its plan may have changed
		}
		ex.admission, ex.report, refusal = g.tryAdmit(ex, ask)
	}
	return refusal, nil
}

// endsEmpty reports whether a refusal is answered as an empty pop: a plan with a maximum delay is for clients whose
// consumers stop at the first 429.
func (ex *exchange) endsEmpty(e *wire.Error) bool {
	return e.Code == wire.RateLimited && ex.waits() && ex.cluster != nil && ex.cluster.Limits.MaxDelay() > 0
}
