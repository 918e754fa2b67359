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

	"github.com/queengate/queengate/internal/controlplane/schedule"
	"github.com/queengate/queengate/internal/httpkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/proxy/internal/upstream"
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
		if e.Limit != nil && ex.route.Op != wire.OpRunSchedule { // whose push has counted its own refusal
			g.gate.BrokerRefused(ex.cluster, e.Limit.Name) // counts any limit that is checked after admission
		}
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
		return s.Get(cluster, name, ex.hasScopedToken() || auth.SeesPayloads(g.book.Snapshot(), &ex.principal, ex.cluster))
	case wire.OpPauseSchedule, wire.OpResumeSchedule:
		return s.SetPaused(cluster, name, op == wire.OpPauseSchedule)
	case wire.OpRunSchedule:
		return s.RunNow(tickPusher{g, ex.principal}, ex.cluster, name)
	case wire.OpDeleteSchedule:
		deleted, err := s.Delete(cluster, name)
		return map[string]bool{"deleted": deleted}, err
	}
	q := wire.ParseExactArgs(ex.query, "after", "limit")
	after, limit := q.Name("after"), q.Limit(100, 1000)
	if err := q.Err(); err != nil {
		return nil, err
	}
	return s.List(cluster, after, limit)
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
	caller auth.Principal // of a run on request, whose key is charged; zero for a tick
}

func (g tickPusher) Cluster(id uuid.UUID) *plans.Cluster { return g.book.Snapshot().ClusterByID(id) }

func (g tickPusher) CellDown(cell string) bool {
	p, err := g.pools.Get(g.book.Snapshot(), cell)
	return err != nil || p.Pick(0, upstream.NeedReady, nil) == nil
}

// Push never lets a broker spool the tick: the schedule retries it, and a spooled tick could not be looked up.
func (g tickPusher) Push(cluster *plans.Cluster, t schedule.Tick) *wire.Error {
	names, _ := json.Marshal(map[string]string{"queue": t.Queue, "partition": t.Partition, "transactionId": t.TransactionID}) // strings cannot fail
	body := fmt.Appendf(nil, `{"items":[%s,"payload":%s}]}`, names[:len(names)-1], t.Payload)

	ctx, c := new(fasthttp.RequestCtx), &clientConn{Conn: new(edge.Conn), gateway: g.Gateway}
	defer ctx.Response.Reset()
	defer httpkit.PoisonResponse(&ctx.Response)
	c.beginExchange()
	ex := &c.ex
	ex.route, ex.query, ex.cluster, ex.subject, ex.bytesIn = pushRoute, noSpoolQuery, cluster, tickProducer, len(body)
	ex.principal = g.caller
	ex.load = g.loads.Cluster(cluster.ID)
	ex.load.Touch(ex.start)
	g.admitAndForward(ctx, c, body)
	return pushError(ctx.Response.StatusCode(), ctx.Response.Body())
}

func (g tickPusher) admitAndForward(ctx *fasthttp.RequestCtx, c *clientConn, body []byte) {
	defer g.recoverPanic(ctx, c, nil)
	ask, e := measure(&c.ex, body)
	ask.BodyBytes = int64(len(body))
	if e = cmp.Or(quota.AskLife(c.ex.cluster.Status, wire.FlowPush), e); e == nil {
		e = g.admit(ctx, c, &ask, body, 0)
	}
	if e != nil {
		g.refuse(ctx, c, e)
		return
	}
	g.forward(ctx, c, body, &ask)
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
	into := any(&results)
	if status != fasthttp.StatusCreated {
		into = r
	}
	err := json.Unmarshal(body, into)
	switch {
	case r.Status == wire.Queued || r.Status == wire.Duplicate:
		return nil
	case err != nil || r.Code.Text() == "":
		return &wire.Error{Code: wire.BadGateway, Outcome: wire.OutcomeUnknown}
	case r.Limit != nil:
		r.Limit.ResetSeconds = float64(r.RetryAfterMillis) / 1000
	}
	return &wire.Error{Code: r.Code, Detail: r.Error, Outcome: r.Outcome, Limit: r.Limit, RetryAfter: time.Duration(r.RetryAfterMillis) * time.Millisecond}
}

// Stored reports false if the partition has received too much since the tick to search it all.
func (g tickPusher) Stored(ctx context.Context, c *plans.Cluster, t schedule.Tick) (bool, error) {
	query := url.Values{
		"q": {t.TransactionID}, "in": {"transactionId"}, "queue": {t.Queue}, "partition": {t.Partition},
		"from": {t.Time.Add(-tickClockSkew).Format(time.RFC3339)}, "limit": {"1"},
	}
	for range tickSearchSteps {
		var page wire.SearchPage
		if err := g.cells.Read(ctx, c, "/api/v1/messages/search?"+query.Encode(), &page); err != nil || len(page.Matches) > 0 || page.NextCursor == nil {
			return len(page.Matches) > 0, err
		}
		query.Set("cursor", *page.NextCursor)
	}
	return false, nil
}
