package proxy

import (
	"context"
	"io"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/proxy/internal/longpoll"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// checkRequestRate refuses a request whose request rate is spent. It takes nothing from the plan; admit does. Dashboard reads
// and scoped tokens have budgets of their own, which are charged here.
func (g *Gateway) checkRequestRate(ex *exchange) (e *wire.Error) {
	if ex.dashboardRead() {
		return ex.load.Dashboard.Take(ex.principal.User, ex.start)
	}
	if ex.hasScopedToken() {
		return ex.load.ScopedTokens.Take(ex.start)
	}
	key, _ := ex.principal.LimitedBy(ex.cluster) // admit checks the others
	ex.report, e = g.limiter.CheckRequestRate(ex.cluster, key, costBeforeBody(ex.route), ex.start)
	if e != nil {
		span := ex.span.Child(spanAdmission, tracing.Internal)
		endAdmission(span, &ex.report, e)
	}
	return e
}

// costBeforeBody is the cost by which a request is checked before its body is read. Timers may use the producers' share.
func costBeforeBody(r *wire.Route) wire.Cost {
	if r.Op == wire.OpTimers {
		return wire.CostMessages
	}
	return r.Cost
}

// admit returns these errors if a request's wait for a rate is interrupted. refuse recognizes them by identity.
var (
	errHungUp   = &wire.Error{Code: wire.Internal} // never sent: see finishHungUp
	errDraining = &wire.Error{Code: wire.Draining, RetryAfter: unavailableRetry, Outcome: wire.OutcomeNone, Close: true}
)

// admit charges a request to its plan and sets ex.admission. It waits up to maxDelay for a rate limit.
func (g *Gateway) admit(ctx *fasthttp.RequestCtx, c *clientConn, quotaReq *quota.Request, body []byte, maxDelay time.Duration) *wire.Error {
	ex := &c.ex
	quotaReq.Fingerprint = fingerprint(ctx, ex, body)
	mayDelay := maxDelay > 0 && (len(body) == 0 || g.budget.MayDelay(ex.load))
	if mayDelay {
		quotaReq.DelayUntil = ex.start.Add(maxDelay)
		if quotaReq.Wait {
			quotaReq.DelayUntil = earliest(quotaReq.DelayUntil, quotaReq.Deadline)
		}
	}

	var e *wire.Error
	var interrupted error
	ex.admission, ex.report, e = g.tryAdmit(ex, quotaReq)
	if ex.report.Delay != nil {
		e, interrupted = g.delay(c, quotaReq)
	}
	if ex.admission != nil {
		ex.recordDemand(quotaReq)
	} else if e != nil && !ex.mayRepeat {
		ex.recordRefusedDemand(quotaReq, e)
	}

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

// tryAdmit passes the whole cost to the limiter, without waiting. A request that may create names or store bytes first loads the
// cluster's usage. A refusal for a count or for storage is retried once with fresh figures, because other gateways delete
// too and retained bytes are an estimate.
func (g *Gateway) tryAdmit(ex *exchange, quotaReq *quota.Request) (*quota.Admission, quota.Report, *wire.Error) {
	scopedRead := ex.hasScopedToken() && ex.onlyReads()
	if ex.dashboardRead() || scopedRead { // checkRequestRate has charged their own budgets
		return nil, quota.Report{}, nil
	}
	quotaReq.Key, quotaReq.OtherKeys = ex.principal.LimitedBy(ex.cluster)
	quotaReq.SkipRequestRates = ex.hasScopedToken()
	ctx := context.Background() // the limiter sets its own timeouts
	span := ex.span.Child(spanAdmission, tracing.Internal)
	mayCreate := len(quotaReq.Pairs) > 0
	if mayCreate || quotaReq.PayloadBytes > 0 && !quotaReq.Transient {
		if err := g.limiter.EnsureLoaded(ctx, ex.cluster); err != nil {
			g.log.Debug("cannot load queue and partition counts", "cluster", ex.cluster.Slug, "err", err)
		}
	}

	admission, report, e := g.limiter.Admit(ex.cluster, quotaReq, time.Now())
	if ex.hold > 0 && refusedBy(e, plans.LimitParked) { // a fetch without a poll slot does not wait
		ex.hold = 0
		quotaReq.Wait = false
		admission, report, e = g.limiter.Admit(ex.cluster, quotaReq, time.Now())
	}
	if ex.waits() && lacksSlot(e) {
		admission, report, e = g.admitWithoutSlot(ex, quotaReq, report, e)
	}
	if mayCreate && recountMayHelp(e) && g.limiter.Recount(ctx, ex.cluster) {
		admission, report, e = g.limiter.Admit(ex.cluster, quotaReq, time.Now())
	}
	if remeasureMayHelp(e) && g.limiter.Remeasure(ctx, ex.cluster) {
		admission, report, e = g.limiter.Admit(ex.cluster, quotaReq, time.Now())
	}
	endAdmission(span, &report, e)
	return admission, report, e
}

// refusedBy reports whether e, which may be nil, is a refusal by the named limit.
func refusedBy(e *wire.Error, limit string) bool {
	return e != nil && e.Limit != nil && e.Limit.Name == limit
}

// recountMayHelp reports whether e is a refusal by a limit on queues or partitions that is above zero.
func recountMayHelp(e *wire.Error) bool {
	byCount := refusedBy(e, plans.LimitQueues) || refusedBy(e, plans.LimitPartitions)
	return byCount && e.Limit.Limit > 0
}

// remeasureMayHelp reports whether e is a refusal by a storage quota that is above zero.
func remeasureMayHelp(e *wire.Error) bool {
	return refusedBy(e, plans.LimitStorage) && e.Limit.Limit > 0
}

// delay holds a request until it is admitted, refused or interrupted. Like a parked poll, it is interrupted when its client
// hangs up, its credential or cluster stops being valid, or the gateway drains.
func (g *Gateway) delay(c *clientConn, quotaReq *quota.Request) (refusal *wire.Error, interrupted error) {
	ex := &c.ex
	quotaReq.Delay = ex.report.Delay
	defer func() { g.limiter.EndDelay(quotaReq.Delay, time.Now()) }()
	parked := g.park(c, quotaReq.DelayUntil)
	defer g.parked.Remove(parked)
	switch {
	case ex.waits() || ex.hold > 0:
		c.WatchHangUp(parked)
		defer c.HangUp.End()
	case ex.priority() != capacity.PriorityAck:
		c.HangUp.Notify(parked)
		defer c.HangUp.Notify(nil)
	}
	for ex.report.Delay != nil {
		select {
		case <-quotaReq.Delay.Turn:
		case <-time.After(quotaReq.Delay.Sleep):
		case <-parked.Done():
		}
		if err := parked.Err(); err != nil {
			ex.report = quota.Report{}
			return parked.Refusal(), err
		}
		if current := g.cache.Snapshot().ClusterByID(ex.cluster.ID); current != nil {
			ex.cluster = current // its plan may have changed
		}
		ex.admission, ex.report, refusal = g.tryAdmit(ex, quotaReq)
	}
	return refusal, nil
}

// endsEmpty reports whether a refusal is sent as an empty pop: a plan with a maximum delay is for clients whose
// consumers stop at the first 429.
func (ex *exchange) endsEmpty(e *wire.Error) bool {
	return e.Code == wire.RateLimited && ex.waits() && ex.cluster != nil && ex.cluster.Limits.MaxDelay() > 0
}

// drainRefused reads the small body of a request that checkBeforeBody has refused, so that the connection can be kept,
// and returns the refusal to send. A request that was refused for a rate joins the limiter's waitlist.
func (g *Gateway) drainRefused(ctx *fasthttp.RequestCtx, ex *exchange) *wire.Error {
	e := ex.refusal
	if e.Close {
		return e
	}
	joinsWaitlist := e.Code == wire.RateLimited && ex.cluster != nil
	var body []byte // for the fingerprint
	if stream := ctx.RequestBodyStream(); ex.headers.HasBody && stream != nil {
		size := int64(ctx.Request.Header.ContentLength())
		small := size > 0 && size <= maxIgnoredBody
		if joinsWaitlist && small && usesBody(ex.route.Op) && !ex.headers.Gzip {
			if buf := capacity.NewBuffer(g.budget, ex.load, size); buf != nil {
				defer buf.Release()
				body = buf.Bytes[:size]
			}
		}
		if _, err := io.ReadFull(stream, body); err != nil {
			return closing(e)
		}
		inMemory := size > 0 && size <= prefetched // the server drops what is left of it
		if !inMemory && !drainBody(stream, max(ex.drainLimit, maxIgnoredBody)) {
			return closing(e)
		}
		if int64(len(body)) != size {
			joinsWaitlist = false // without the body, its retry would not be recognized
		}
	}
	if joinsWaitlist {
		quotaReq := quota.Request{Cost: costBeforeBody(ex.route), Fingerprint: fingerprint(ctx, ex, body)}
		quotaReq.Key, _ = ex.principal.LimitedBy(ex.cluster)
		g.limiter.RefusedBeforeBody(ex.cluster, &quotaReq, &ex.report, e, time.Now())
	}
	return e
}

// fingerprintBytes is how much of each end of a body goes into its fingerprint.
const fingerprintBytes = 1 << 10

// fingerprint is the same for a request and its retries, on every gateway. A collision only mixes up the priorities of
// two requests of one cluster.
func fingerprint(ctx *fasthttp.RequestCtx, ex *exchange, body []byte) uint64 {
	prefixEnd := min(len(body), fingerprintBytes)
	suffixStart := max(prefixEnd, len(body)-fingerprintBytes)
	var h xxhash.Digest
	h.ResetWithSeed(uint64(len(body)))
	_, _ = h.WriteString(ex.subject) // writes to a digest cannot fail
	_, _ = h.Write(ctx.Request.Header.RequestURI())
	_, _ = h.Write(body[:prefixEnd])
	_, _ = h.Write(body[suffixStart:])
	return h.Sum64() | 1 // never zero
}
