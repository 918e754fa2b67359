package proxy

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/dbfault"
	"github.com/queengate/queengate/internal/httpkit"
	"github.com/queengate/queengate/internal/poison"
	"github.com/queengate/queengate/internal/tracing"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// forwardWithNext forwards an admitted HTTP request. An ack or a transaction may ask for the next batch; if that pop has to
// wait, it follows as a long poll. See next.go.
func (g *Gateway) forwardWithNext(ctx *fasthttp.RequestCtx, c *clientConn, p *payload) {
	ex := &c.ex
	ex.limitLeases()
	next := g.admitNext(ex)
	defer g.refundNext(next)
	g.forward(ctx, c, p.body, &p.quotaReq)
	if ex.result != nil {
		p.release() // the poll must not hold the body's memory while it waits
		g.pollNext(ctx, c, next)
	}
}

// forward sends an admitted request to a broker of its cell, and responds.
func (g *Gateway) forward(ctx *fasthttp.RequestCtx, c *clientConn, body []byte, quotaReq *quota.Request) {
	ex := &c.ex
	defer g.settleUnknown(ex, quotaReq.PayloadBytes) // after a panic, the request may have taken effect
	switch {
	case ex.noSlot != nil:
		g.forwardWithoutSlot(ctx, c, quotaReq)
	case ex.waits():
		g.poll(ctx, c, quotaReq)
	case ex.route.GatewayOnly():
		g.serveSchedules(ctx, c, body)
	case ex.withoutWait != nil:
		g.forwardWaitingFetch(ctx, c, body, quotaReq)
	case g.recorder.journal != nil && startsOrCancelsRedrive(ex.route.Op, quotaReq.Cost):
		g.forwardRedrive(ctx, c, body, quotaReq)
	default:
		g.callBroker(ctx, c, body, quotaReq)
	}
}

// startsOrCancelsRedrive is false for a dry run, which costs only a request.
func startsOrCancelsRedrive(op wire.Op, cost wire.Cost) bool {
	starts := op == wire.OpRedrive && cost == wire.CostReplay
	return starts || op == wire.OpCancelRedrive
}

// unavailableRetry is the Retry-After while no broker can take a request. Probes then run four times a second.
const unavailableRetry = time.Second

// smallBody is the size up to which copying a body behind its headers is cheaper than a vectored write.
const smallBody = 4 << 10

// requestBuffers pools the buffers in which request headers and small bodies are assembled.
var requestBuffers = sync.Pool{New: func() any { return new([]byte) }}

// attempt sends the exchange's request to one broker and awaits the response. A waiting fetch frees its slot.
func (g *Gateway) attempt(
	c *clientConn, tok *upstream.Token, b *upstream.Broker, call *upstream.Call, body []byte, wait time.Duration, deadline time.Time,
) (*upstream.Response, upstream.Progress, error) {
	ex, start := &c.ex, time.Now()
	sent, err := g.send(ex, tok, b, call, body, start, wait, deadline)
	if err != nil {
		return nil, upstream.Unsent, err
	}
	if wait > 0 {
		ex.leaveSlot()
	}
	if call == nil { // otherwise a hang-up cancels the call
		sent.PassOn(&c.HangUp)
	}
	resp, progress, err := awaitResponse(sent)
	if err == nil && wait == 0 {
		g.metrics.upstreamTime.observe(ex.route, resp.Received.Sub(start))
	}
	return resp, progress, err
}

// send sends the request to one broker. After an error, no byte was sent.
func (g *Gateway) send(
	ex *exchange, tok *upstream.Token, b *upstream.Broker, call *upstream.Call, body []byte,
	now time.Time, wait time.Duration, deadline time.Time,
) (sent *upstream.Request, err error) {
	span := ex.span.Child("upstream", tracing.Client)
	buf := requestBuffers.Get().(*[]byte)
	defer func() {
		poison.Bytes(*buf)
		requestBuffers.Put(buf)
	}()
	*buf = appendRequestHeaders((*buf)[:0], ex, tok, span, b.Host, wait, len(body))
	if len(body) <= smallBody {
		*buf = append(*buf, body...)
		body = nil
	}
	if body == nil && multiplexable(ex.route.Op) && ex.next == nil {
		sent, err = b.SendSmall(*buf, now, deadline)
	} else {
		sent, err = b.Send(call, *buf, body, now, deadline)
	}
	switch {
	case err == nil:
		sent.Span = span
	case span.Sampled():
		endAttempt(span, b, nil, upstream.Unsent, err)
	}
	return sent, err
}

// multiplexable reports whether a small request of this kind always has a short response.
func multiplexable(op wire.Op) bool {
	return op == wire.OpPush || op == wire.OpAck || op == wire.OpAckBatch
}

// awaitResponse waits for the response headers and ends the span of the attempt.
func awaitResponse(sent *upstream.Request) (*upstream.Response, upstream.Progress, error) {
	resp, progress, err := sent.Wait()
	if sent.Span.Sampled() {
		endAttempt(sent.Span, sent.Broker, resp, progress, err)
	}
	return resp, progress, err
}

// noResponseError returns the error for a request that a broker may have received, but did not respond to.
func noResponseError(err error) *wire.Error {
	if upstream.IsTimeout(err) || err == upstream.ErrBrokerDead {
		return wire.Wrap(wire.UpstreamTimeout, err)
	}
	return wire.Wrap(wire.BadGateway, err)
}

// poolAndToken returns the cell's brokers and the token that identifies the tenant to them.
func (g *Gateway) poolAndToken(ex *exchange) (*upstream.Pool, *upstream.Token, *wire.Error) {
	snap := g.cache.Snapshot()
	pool, err := g.pools.Get(snap, ex.cluster.Cell)
	if err != nil {
		return nil, nil, wire.Wrap(wire.BrokerUnavailable, err)
	}
	hidePayloads := !ex.seesPayloads(snap)
	tok, err := g.tokens.GetConfined(ex.cluster, ex.route.Access, ex.subject, hidePayloads, ex.parser.Confinement, ex.start)
	if err != nil {
		return nil, nil, wire.Wrap(wire.Internal, err)
	}
	return pool, tok, nil
}

// seesPayloads reports whether the broker's response may contain message payloads or KV values.
func (ex *exchange) seesPayloads(snap *plans.Snapshot) bool {
	if auth.SeesPayloads(snap, &ex.principal, ex.cluster) || ex.seesKVValues(snap) {
		return true
	}
	return ex.principal.Restricted() && ex.seesNamedPayloads()
}

// seesKVValues reports a KV request by a producer. Producers may not read messages, but compare-and-set needs values.
func (ex *exchange) seesKVValues(snap *plans.Snapshot) bool {
	return ex.route.Feature() == wire.FeatureKV && auth.Allow(snap, &ex.principal, ex.cluster, wire.ClassProduce) == nil
}

// endCanceled responds to a waiting request that lost its authorization, or whose client hung up.
func (g *Gateway) endCanceled(ctx *fasthttp.RequestCtx, c *clientConn, cause error) {
	g.settle(&c.ex, quota.Outcome{})
	if refusal, ok := errors.AsType[*wire.Error](cause); ok {
		c.ex.report = quota.Report{} // it described the admission, not this refusal
		g.writeRefusal(ctx, c, refusal)
		return
	}
	g.finishHungUp(ctx, &c.ex)
}

// refuseLost responds to a request that was sent but got no response, so its outcome is unknown.
func (g *Gateway) refuseLost(ctx *fasthttp.RequestCtx, c *clientConn, err error, quotaReq *quota.Request) {
	ex := &c.ex
	g.metrics.upstreamErrors.WithLabelValues(faultKind(upstream.Sent, err)).Inc()
	e := noResponseError(err)
	if ex.pops() {
		g.degrade(ctx, c, e)
		return
	}
	g.settleUnknown(ex, quotaReq.PayloadBytes)
	e.Outcome = wire.OutcomeUnknown
	g.refuse(ctx, c, e)
}

// faultKind returns the metric label of a failed attempt.
func faultKind(progress upstream.Progress, err error) string {
	switch {
	case progress == upstream.Unsent:
		return faultConnect
	case upstream.IsTimeout(err):
		return faultDeadline
	case err == upstream.ErrBrokerDead:
		return faultDead
	}
	return faultLost
}

// conclude settles the admission by the broker's response, and relays the response.
func (g *Gateway) conclude(ctx *fasthttp.RequestCtx, c *clientConn, resp *upstream.Response, quotaReq *quota.Request) {
	ex, status := &c.ex, resp.Status()
	ex.addBrokerWarnings(resp)
	switch {
	case ex.foundNothing(resp): // forwardWithoutSlot responds
		resp.Discard()
		return
	case ex.pops() && (failed(resp) || degraded(resp)):
		g.degrade(ctx, c, failure(resp))
		resp.Discard()
		return
	case status == fasthttp.StatusUnauthorized:
		e := failure(resp)
		resp.Discard()
		g.refund(ex)
		g.refuse(ctx, c, e)
		return
	case status >= 500 && hadNoEffect(resp):
		g.refund(ex)
	case status >= 500:
		g.settleUnknown(ex, quotaReq.PayloadBytes)
	case status >= 300:
		g.settle(ex, quota.Outcome{})
		if len(quotaReq.Pairs) > 0 && (status == fasthttp.StatusForbidden || quotaReq.Cost == wire.CostReplay) {
			g.limiter.Resync(ex.cluster) // the broker's counts of queues and partitions differ from this gateway's
		}
	case ex.route.Op == wire.OpTransaction, quotaReq.Cost == wire.CostReplay:
		g.settleStored(ex, resp, quotaReq)
	default:
		g.settleSuccess(ex, resp, quotaReq)
	}
	if ex.next != nil {
		if handled := g.concludeNext(ctx, c, resp); handled {
			return
		}
	}
	g.relay(ctx, c, resp)
}

// settleSuccess settles a successful request by the counts in its response, and reports deleted names to the limiter.
func (g *Gateway) settleSuccess(ex *exchange, resp *upstream.Response, quotaReq *quota.Request) {
	outcome := quota.Outcome{
		Stored: true, StoredBytes: quotaReq.PayloadBytes, Skipped: skipped(resp, quotaReq),
		Delivered: delivered(ex, resp),
	}
	g.settle(ex, outcome)
	if outcome.Delivered > 0 {
		ex.load.Demand.Delivered(outcome.Delivered, resp.Received)
	}
	switch ex.route.Op {
	case wire.OpDeleteQueue:
		g.limiter.QueueDeleted(ex.cluster, ex.params[0])
	case wire.OpClearQueue:
		g.limiter.Resync(ex.cluster) // partitions were deleted
	}
}

// settleStored settles a successful transaction, replay or redrive by the header in which the broker reports how many
// messages it stored. One that stored none may still have created queues or partitions.
func (g *Gateway) settleStored(ex *exchange, resp *upstream.Response, quotaReq *quota.Request) {
	header := &resp.HTTP.Header
	if ex.redrive != nil {
		ex.redrive.id, _ = uuid.ParseBytes(header.Peek(wire.HeaderRedrive))
	}
	outcome := quota.Outcome{Stored: true, StoredBytes: quotaReq.PayloadBytes, Skipped: skipped(resp, quotaReq)}
	stored, err := strconv.Atoi(string(header.Peek(wire.HeaderStored)))
	if err == nil { // without the header, everything counts as stored
		outcome.Stored = stored > 0
		if quotaReq.Cost == wire.CostReplay {
			outcome.Returned = stored
		}
	}
	if outcome.Stored {
		g.settle(ex, outcome)
		return
	}
	g.settle(ex, quota.Outcome{})
	if len(quotaReq.Pairs) > 0 {
		g.limiter.Resync(ex.cluster)
	}
}

// skipped returns how many pushed messages the broker did not store: duplicates and failed items.
func skipped(resp *upstream.Response, quotaReq *quota.Request) int {
	stored, err := fasthttp.ParseUint(resp.HTTP.Header.Peek(wire.HeaderStored))
	if err != nil {
		return 0
	}
	return max(0, quotaReq.Messages-stored)
}

// delivered returns the number of first deliveries that a broker reports. Without that header nothing is charged.
func delivered(ex *exchange, resp *upstream.Response) int {
	if ex.next != nil {
		return 0 // they are charged to the pop
	}
	n, _ := fasthttp.ParseUint(resp.HTTP.Header.Peek(wire.HeaderDelivered))
	return max(0, n)
}

// outcomeNone is how a broker says in an error body that nothing happened.
var outcomeNone = []byte(`"outcome":"none"`)

// hadNoEffect reports whether an error response states that nothing was stored or moved.
func hadNoEffect(resp *upstream.Response) bool { return bytes.Contains(resp.Peek(), outcomeNone) }

// failed reports whether a response is an error of the broker rather than of the request.
func failed(resp *upstream.Response) bool {
	serverError := resp.Status() >= 500 && !refusesEphemeral(resp)
	return serverError || resp.Status() == fasthttp.StatusUnauthorized
}

// degraded reports whether resp is the empty response to a poll that its broker could not serve.
func degraded(resp *upstream.Response) bool { return resp.HTTP.Header.Peek(wire.HeaderDegraded) != nil }

// failure converts a failed or degraded response to an error. A 401 rejects the gateway's token, not the client's credential.
func failure(resp *upstream.Response) *wire.Error {
	if resp.Status() == fasthttp.StatusUnauthorized {
		return wire.Wrap(wire.BadGateway, errors.New("the broker refused the gateway's token"))
	}
	reason := resp.DegradedReason()
	switch {
	case dbfault.Labels[dbfault.Fault(reason)] != "":
		return wire.Errorf(wire.DatabaseUnavailable, "%s", reason).Because(errors.New(reason))
	case degraded(resp):
		return wire.Wrap(wire.BrokerOverloaded, errors.New(reason))
	}
	code := codeOfResponse(resp.Status(), resp.Peek())
	return wire.Wrap(code, fmt.Errorf("the broker answered %d", resp.Status()))
}

// degrade ends a pop that its cell cannot serve with an empty response, because Queen's consumers stop for good after a
// few 5xx. A header, the log and the request counter mark it. It is charged as a request, so the request rate slows a
// client that polls again at once.
func (g *Gateway) degrade(ctx *fasthttp.RequestCtx, c *clientConn, e *wire.Error) {
	ex := &c.ex
	ex.cause = e.Unwrap()
	if ex.noSlot != nil && ex.admission != nil {
		return // forwardWithoutSlot responds
	}
	g.settle(ex, quota.Outcome{})
	ctx.Response.Header.Set(wire.HeaderDegraded, "upstream")
	ctx.Response.Header.Set(wire.HeaderDegradedReason, g.degradedReason(ex, e))
	g.noContent(ctx, c, e.Code)
}

// degradedReason returns a fixed phrase for the error that degrades a pop.
func (g *Gateway) degradedReason(ex *exchange, e *wire.Error) string {
	if e.Code == wire.DatabaseUnavailable {
		return e.Text()
	}
	if pool, err := g.pools.Get(g.cache.Snapshot(), ex.cluster.Cell); err == nil {
		if fault := pool.DatabaseFault(); fault != dbfault.None {
			return string(fault)
		}
	}
	return cmp.Or(e.Code.Text(), wire.BadGateway.Text())
}

// noContent responds to a pop without messages: 204 without Content-Length or Content-Type. A pop that asked for
// conflation gets a full empty response, because its client stops unless the option is echoed. code is for the log and
// metrics.
func (g *Gateway) noContent(ctx *fasthttp.RequestCtx, c *clientConn, code wire.Code) {
	h := &ctx.Response.Header
	httpkit.SetRequestID(h, c.ex.id)
	c.ex.setTraceHeader(h)
	setLimitHeaders(h, &c.ex.report)
	if body := c.ex.emptyPop(); body != nil {
		h.SetContentType(httpkit.ContentTypeJSON)
		ctx.Response.SetStatusCode(fasthttp.StatusOK)
		ctx.Response.SetBodyRaw(body)
		g.finish(&c.ex, fasthttp.StatusOK, code, "", len(ctx.Response.Body()))
		return
	}
	h.SetNoDefaultContentType(true)
	ctx.Response.ResetBody()
	ctx.Response.SetStatusCode(fasthttp.StatusNoContent)
	g.finish(&c.ex, fasthttp.StatusNoContent, code, "", 0)
}

// errFull refuses a request that got no in-flight slot in time.
func errFull() *wire.Error {
	return &wire.Error{
		Code: wire.GatewayOverloaded, Detail: "too many requests are waiting for a broker; retry later",
		RetryAfter: time.Second, Outcome: wire.OutcomeNone,
	}
}

// enterSlot waits for one of the cell's in-flight slots, for at most d or until quit is closed. A request that waits for
// messages leaves its slot as soon as it has been sent.
func (ex *exchange) enterSlot(d time.Duration, quit <-chan struct{}) bool {
	ex.slotted = ex.load.EnterSlot(ex.priority(), d, quit)
	return ex.slotted
}

// priority returns the request's rank among those that wait for an in-flight slot.
func (ex *exchange) priority() capacity.Priority {
	switch {
	case ex.route.Cost == wire.CostSettle, ex.route.Cost == wire.CostMixed && ex.acks:
		return capacity.PriorityAck
	case ex.route.Cost == wire.CostDelivery, fetches(ex.route):
		return capacity.PriorityPop
	}
	return capacity.PriorityPush
}

// leaveSlot returns the exchange's slot, if it has one.
func (ex *exchange) leaveSlot() {
	if ex.slotted {
		ex.slotted = false
		ex.load.LeaveSlot()
	}
}
