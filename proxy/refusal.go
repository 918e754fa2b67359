package proxy

import (
	"bytes"
	"cmp"
	"strconv"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/httpkit"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// A plan bounds accepted work. Refused work has a budget of its own, beyond which responses are delayed, so that a client
// that retries without a pause cannot take the CPU time of other tenants. See docs/design/fairness.md#refusals.
//
// refuse decides on the delay and prepares the response. holdRefusal spends the delay last, when the request has released
// its body, slot and turn.

// headerDelayed gives the milliseconds for which a refusal was delayed because its budget was used up.
const headerDelayed = "X-Queen-Refusal-Delay"

// longestHolds is the longest delay, as a multiple of Config.RefusalHold.
const longestHolds = int(fair.MaxRefusalDelay / time.Second)

// refuse responds with e and finishes the exchange.
func (g *Gateway) refuse(ctx *fasthttp.RequestCtx, c *clientConn, e *wire.Error) {
	ex := &c.ex
	var paced, least time.Duration
	if ex.paced && ex.result == nil { // the result of an ack must not wait
		ex.waitsItself = waitsItself(ctx, e.Code.Status())
		paced = g.chargeRefusal(ex, max(ex.bytesIn, ctx.Request.Header.ContentLength()), e.Close, retryTime(e.Code, e.RetryAfter))
	}
	if status := e.Code.Status(); ex.waits() && status >= 401 && status < 500 || ex.throttled {
		least = g.cfg.RefusalHold // Queen's clients poll again immediately after any 4xx
	}
	if g.reserveHold(ex, max(paced, least)) {
		e = later(e, &ex.report, ex.held)
		markDelayed(&ctx.Response.Header, paced)
	}
	g.writeRefusal(ctx, c, e)
}

// retryTime returns how long a refusal tells its client to wait, or zero if it does not.
func retryTime(code wire.Code, retryAfter time.Duration) time.Duration {
	if code.Retry() != wire.RetryAfter {
		return 0
	}
	return cmp.Or(retryAfter, time.Second)
}

// chargeRefusal charges a refusal to its cluster or, without one, to its client's address. It returns the delay.
//
// A connection that has paused for a second per unit of cost is not flooding, so its refusal is free. The delay ends before
// retryAfter does, so a client that obeys Retry-After loses no time.
func (g *Gateway) chargeRefusal(ex *exchange, bodyBytes int, closes bool, retryAfter time.Duration) time.Duration {
	cost := fair.RefusalCost(min(int64(bodyBytes), g.cfg.MaxBodyBytes), closes || ex.firstOnConn)
	longest := time.Duration(longestHolds) * min(g.cfg.RefusalHold, time.Duration(cost)*g.cfg.RefusalHold-ex.pause)
	switch {
	case longest <= 0:
		return 0
	case retryAfter > time.Second: // the header has whole seconds, and at least one of them must remain
		longest = min(longest, (retryAfter - 1).Truncate(time.Second))
	case retryAfter > 0:
		longest = min(longest, retryAfter)
	}
	if ex.waitsItself {
		longest = min(longest, maxSDKDelay)
	}
	var delay time.Duration
	if ex.belongsToCluster() {
		delay = g.gate.DelayRefusal(ex.cluster, cost, longest, time.Now())
	} else {
		delay = min(longest, g.addressRefusals.Of(ex.client.Addr).Charge(cost, fair.RefusalRate, time.Now()))
	}
	if retryAfter > time.Second && !ex.waitsItself && delay+wholeSeconds(retryAfter-delay) > wholeSeconds(retryAfter) {
		return delay.Truncate(time.Second) // otherwise the header, which is rounded up, would add to the wait
	}
	return delay
}

func wholeSeconds(d time.Duration) time.Duration { return (d + time.Second - 1).Truncate(time.Second) }

// maxSDKDelay bounds the delay of a refusal after which the SDK pauses anyway. An SDK has 128 requests in flight, so longer delays
// would hold up its other calls. This one still slows an application that has turned retries off and loops.
const maxSDKDelay = 100 * time.Millisecond

var sdkAgent = []byte("queengate-")

func waitsItself(ctx *fasthttp.RequestCtx, status int) bool {
	return (status == fasthttp.StatusTooManyRequests || status >= 500) && bytes.Contains(ctx.Request.Header.UserAgent(), sdkAgent)
}

// belongsToCluster reports whether the request has a credential of the cluster that it names. Nobody else may spend its budget.
func (ex *exchange) belongsToCluster() bool {
	return ex.cluster != nil && (ex.authorized || ex.principal.Key != nil && ex.principal.Key.Cluster.ID == ex.cluster.ID)
}

// overBudget reports whether the next refusal of the request's cluster or address would be delayed.
func (g *Gateway) overBudget(ex *exchange) bool {
	if !ex.belongsToCluster() {
		return g.addressRefusals.Of(ex.client.Addr).InDebt(ex.start)
	}
	return !g.gate.BodyRefusalAllowed(ex.cluster, ex.start)
}

func markDelayed(h *fasthttp.ResponseHeader, delay time.Duration) {
	if delay > 0 {
		h.Set(headerDelayed, strconv.FormatInt(max(1, delay.Milliseconds()), 10))
	}
}

var retryAfterMember = []byte(`,"retry_after_ms":`)

// paceErrorResponse is the budget's part of refuse for an error response that a broker or a mount has written.
func (g *Gateway) paceErrorResponse(ctx *fasthttp.RequestCtx, ex *exchange) {
	if !ex.paced || ex.result != nil {
		return
	}
	r := &ctx.Response
	ex.waitsItself = waitsItself(ctx, r.StatusCode())
	before, rest, _ := bytes.Cut(r.Body(), retryAfterMember)
	after := bytes.TrimLeft(rest, "0123456789")
	millis, _ := strconv.Atoi(string(rest[:len(rest)-len(after)])) // zero without the member
	retryAfter := time.Duration(millis) * time.Millisecond
	delay := g.chargeRefusal(ex, ex.bytesIn, false, retryAfter)
	if !g.reserveHold(ex, delay) {
		return
	}
	if markDelayed(&r.Header, delay); retryAfter > 0 {
		left := max(1, (retryAfter - delay).Milliseconds())
		r.Header.Set(wire.HeaderRetryAfter, strconv.FormatInt((left+999)/1000, 10))
		r.SetBodyRaw(bytes.Join([][]byte{before, retryAfterMember, strconv.AppendInt(nil, left, 10), after}, nil))
	}
}

// reserveHold sets the delay that holdRefusal will spend. It reports false if there is none, or if MaxHeldRefusals of the
// cluster are being held.
func (g *Gateway) reserveHold(ex *exchange, delay time.Duration) bool {
	if delay <= 0 || ex.held > 0 {
		return false
	}
	if ex.heldBy = &g.mountLoad; ex.belongsToCluster() {
		ex.heldBy = ex.load
	}
	if ex.heldBy.HeldRefusals.Add(1) > int64(g.cfg.MaxHeldRefusals) {
		ex.heldBy.HeldRefusals.Add(-1)
		return false
	}
	ex.held = delay
	return true
}

// holdRefusal spends the delay of a refusal, if there is one. It ends early if the client hangs up or the gateway drains.
func (g *Gateway) holdRefusal(c *clientConn) {
	ex := &c.ex
	if ex.held == 0 {
		return
	}
	g.heldRefusals.Add(1)
	gone := make(chan struct{})
	stop := c.WatchHangUp(func() { close(gone) })
	select {
	case <-time.After(ex.held):
	case <-gone:
	case <-g.parked.Draining():
	}
	stop()
	g.heldRefusals.Add(-1)
	ex.heldBy.HeldRefusals.Add(-1)
	ex.held, ex.finished = 0, time.Now()
}

// later returns a refusal whose retry and reset times are reduced by the time that has passed.
func later(e *wire.Error, r *quota.Report, after time.Duration) *wire.Error {
	r.Reset = max(0, r.Reset-after)
	moved := *e
	if e.Limit != nil {
		moved.Limit = new(*e.Limit)
		moved.Limit.ResetSeconds = max(0, e.Limit.ResetSeconds-after.Seconds())
	}
	if wait := retryTime(e.Code, e.RetryAfter); wait > 0 {
		moved.RetryAfter = max(time.Millisecond, wait-after)
	}
	return &moved
}

// writeRefusal responds with e immediately and finishes the exchange. The headers describe the limit that e names.
func (g *Gateway) writeRefusal(ctx *fasthttp.RequestCtx, c *clientConn, e *wire.Error) {
	ex := &c.ex
	status := e.Code.Status()
	if l := e.Limit; l != nil && ex.report.Name != l.Name {
		ex.report = quota.Report{
			Name: l.Name, Limit: l.Limit, Remaining: l.Limit - l.Used, Reset: time.Duration(l.ResetSeconds * float64(time.Second)),
		}
	}
	if e.Close {
		c.LingerOnClose()
	}
	ex.refused = true
	g.recorder.recordGatewayRefusal(ex, e)
	if ex.endsEmpty(e) {
		g.noContent(ctx, c, e.Code)
		return
	}
	if ex.cause == nil && status >= 500 {
		ex.cause = e.Unwrap()
	}
	setLimitHeaders(&ctx.Response.Header, &ex.report)
	ex.setTraceHeader(&ctx.Response.Header)
	httpkit.WriteError(ctx, e, ex.id)
	g.linkError(&ctx.Response)
	limit := ""
	if e.Limit != nil {
		limit = e.Limit.Name
	}
	if s := e.RetryAfterSeconds(); s > 0 {
		g.metrics.retryAfter.Observe(float64(s))
	}
	g.finish(ex, status, e.Code, limit, len(ctx.Response.Body()))
}

// closing returns e as an error whose response closes the connection.
func closing(e *wire.Error) *wire.Error {
	if e.Close {
		return e
	}
	c := *e
	c.Close = true
	return &c
}
