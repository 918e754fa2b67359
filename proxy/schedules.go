package proxy

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/proxy/schedule"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// UseSchedules makes the gateway serve the routes of schedules and push their ticks. Call it before Run.
func (g *Gateway) UseSchedules(s *schedule.Service) { g.schedules = s }

// serveSchedules responds to an admitted request from the control database.
func (g *Gateway) serveSchedules(ctx *fasthttp.RequestCtx, c *clientConn, body []byte) {
	ex := &c.ex
	if ex.route.AuditAction() != "" && g.recorder.audit != nil {
		defer g.recorder.recordAudit(&ctx.Response, ex, body)
	}
	result, err := g.callSchedules(ex, body)
	g.settle(ex, quota.Outcome{})
	var text bytes.Buffer
	if err == nil {
		encoder := json.NewEncoder(&text)
		encoder.SetEscapeHTML(false) // payloads keep their text
		err = encoder.Encode(result)
	}
	if e := wire.AsError(err); e != nil {
		g.refuse(ctx, c, e)
		return
	}
	httpkit.SetRequestID(&ctx.Response.Header, ex.id)
	ex.setTraceHeader(&ctx.Response.Header)
	setLimitHeaders(&ctx.Response.Header, &ex.report)
	httpkit.WriteJSON(ctx, fasthttp.StatusOK, text.Bytes())
	g.finish(ex, fasthttp.StatusOK, "", "", text.Len())
}

func (g *Gateway) callSchedules(ex *exchange, body []byte) (any, error) {
	s, cluster, name := g.schedules, ex.cluster.ID, ex.params[0]
	if s == nil {
		return nil, wire.Errorf(wire.NotFound, "this gateway does not serve schedules")
	}
	switch op := ex.route.Op; op {
	case wire.OpPutSchedule:
		config, err := wire.ScanSchedule(body)
		if err != nil {
			return nil, err
		}
		saved, shadowed, err := s.Put(ex.cluster, name, config)
		if shadowed && err == nil {
			g.recorder.countShadowed(ex, plans.LimitSchedules)
		}
		return saved, err
	case wire.OpGetSchedule:
		return s.Get(cluster, name, g.seesSchedulePayloads(ex))
	case wire.OpPauseSchedule, wire.OpResumeSchedule:
		return s.SetPaused(cluster, name, op == wire.OpPauseSchedule)
	case wire.OpRunSchedule:
		return s.RunNow(tickPusher{Gateway: g, caller: ex.principal, manual: true}, ex.cluster, name, ex.headers.RepeatKey)
	case wire.OpDeleteSchedule:
		deleted, err := s.Delete(cluster, name)
		return map[string]bool{"deleted": deleted}, err
	}
	return g.listSchedules(ex)
}

func (g *Gateway) seesSchedulePayloads(ex *exchange) bool {
	return ex.hasScopedToken() || auth.SeesPayloads(g.cache.Snapshot(), &ex.principal, ex.cluster)
}

func (g *Gateway) listSchedules(ex *exchange) (wire.SchedulePage, error) {
	q := wire.ParseExactArgs(ex.query, "after", "limit", "payloads")
	after, limit, wantsPayloads := q.Name("after"), q.Limit(100, 1000), q.Bool("payloads", false)
	if err := q.Err(); err != nil {
		return wire.SchedulePage{}, err
	}
	withheld := wantsPayloads && !g.seesSchedulePayloads(ex)
	page, err := g.schedules.List(ex.cluster.ID, after, limit, wantsPayloads && !withheld)
	for i := range page.Schedules {
		page.Schedules[i].PayloadWithheld = withheld
	}
	return page, err
}

const (
	// tickProducer is the producerSub of a schedule's messages. Brokers let this subject overtake their spools.
	tickProducer = "schedule"
	// The search for a tick reads at most tickSearchSteps pages. It starts tickClockSkew before the tick, because the
	// cell's clock may be behind the control database's.
	tickSearchSteps = 10
	tickClockSkew   = time.Minute
)

var pushRoute, _, _ = wire.Match(fasthttp.MethodPost, []byte("/api/v1/push"))

// tickPusher runs the ticks of schedules through the steps of a client's push. It implements schedule.Gateway.
type tickPusher struct {
	*Gateway
	caller auth.Principal // who requested a manual run, whose key is charged; zero for a tick
	manual bool           // the caller's own request reports a refusal
}

func (g tickPusher) Cluster(id uuid.UUID) *plans.Cluster { return g.cache.Snapshot().ClusterByID(id) }

func (g tickPusher) CellDown(cell string) bool {
	pool, err := g.pools.Get(g.cache.Snapshot(), cell)
	return err != nil || pool.Pick(0, upstream.NeedReady, nil) == nil
}

// Push never lets a broker spool the tick: the schedule retries it, and a spooled tick could not be looked up.
func (g tickPusher) Push(cluster *plans.Cluster, t schedule.Tick) *wire.Error {
	body := tickBody(t)
	ctx := new(fasthttp.RequestCtx)
	defer ctx.Response.Reset()
	defer httpkit.PoisonResponse(&ctx.Response)

	c := &clientConn{Conn: new(edge.Conn), gateway: g.Gateway}
	c.beginExchange()
	ex := &c.ex
	ex.route = pushRoute
	ex.query = pushQueries[wire.SpoolNever]
	ex.bytesIn = len(body)
	ex.principal = g.caller
	ex.mayRepeat = g.manual
	defer ex.dropRefusal()
	ex.subject = tickProducer
	ex.cluster = cluster
	ex.load = g.loads.Cluster(cluster.ID)
	ex.load.Touch(ex.start)
	g.serveTick(ctx, c, body)
	return pushError(ctx.Response.StatusCode(), ctx.Response.Body())
}

// tickBody returns the body of a tick's push. The payload keeps its text, which json.Marshal would compact and escape.
func tickBody(t schedule.Tick) []byte {
	names := map[string]string{"queue": t.Queue, "partition": t.Partition, "transactionId": t.TransactionID}
	item, _ := json.Marshal(names) // strings cannot fail
	openItem := bytes.TrimSuffix(item, []byte("}"))
	return fmt.Appendf(nil, `{"items":[%s,"payload":%s}]}`, openItem, t.Payload)
}

// serveTick writes the response to a tick's push into ctx.
func (g tickPusher) serveTick(ctx *fasthttp.RequestCtx, c *clientConn, body []byte) {
	defer g.recoverPanic(ctx, c, nil)
	quotaReq, bodyErr := measure(&c.ex, body)
	quotaReq.BodyBytes = int64(len(body))
	stateErr := quota.CheckState(c.ex.cluster.Status, wire.FlowPush)
	if e := cmp.Or(stateErr, bodyErr); e != nil {
		g.refuse(ctx, c, e)
		return
	}
	if e := g.admit(ctx, c, &quotaReq, body, 0); e != nil {
		g.refuse(ctx, c, e)
		return
	}
	g.forward(ctx, c, body, &quotaReq)
}

// pushError returns why the response to a push of one message does not confirm it, or nil.
func pushError(status int, body []byte) *wire.Error {
	type result struct {
		Status           wire.Verdict
		Code             wire.Code
		Error            string
		Outcome          wire.Outcome
		Limit            *wire.Limit
		RetryAfterMillis int64 `json:"retry_after_ms"`
	}
	var results [1]result
	r := &results[0]
	var err error
	if status == fasthttp.StatusCreated {
		err = json.Unmarshal(body, &results) // a result per message
	} else {
		err = json.Unmarshal(body, r) // an error, which has the same fields
	}
	switch {
	case r.Status == wire.Queued || r.Status == wire.Duplicate:
		return nil
	case err != nil || r.Code.Text() == "":
		return &wire.Error{Code: wire.BadGateway, Outcome: wire.OutcomeUnknown}
	case r.Limit != nil:
		r.Limit.ResetSeconds = float64(r.RetryAfterMillis) / 1000
	}
	retryAfter := time.Duration(r.RetryAfterMillis) * time.Millisecond
	return &wire.Error{Code: r.Code, Detail: r.Error, Outcome: r.Outcome, Limit: r.Limit, RetryAfter: retryAfter}
}

// Stored searches the tick's partition for its message. It also reports false if the partition has received too many
// messages since the tick to search them all.
func (g tickPusher) Stored(ctx context.Context, c *plans.Cluster, t schedule.Tick) (bool, error) {
	query := url.Values{
		"q": {t.TransactionID}, "in": {"transactionId"}, "queue": {t.Queue}, "partition": {t.Partition},
		"from": {t.Time.Add(-tickClockSkew).Format(time.RFC3339)}, "limit": {"1"},
	}
	for range tickSearchSteps {
		var page wire.SearchPage
		_, err := g.cells.Read(ctx, c, "/api/v1/messages/search?"+query.Encode(), &page)
		found := len(page.Matches) > 0
		if err != nil || found || page.NextCursor == nil {
			return found, err
		}
		query.Set("cursor", *page.NextCursor)
	}
	return false, nil
}
