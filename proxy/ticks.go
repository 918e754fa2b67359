package proxy

import (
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
	if e = cmp.Or(quota.AskLife(c.ex.cluster.Status, wire.FlowPush), e); e != nil {
		g.refuse(ctx, c, e)
	} else if g.admit(ctx, c, &ask, body, 0) {
		g.forward(ctx, c, body, &ask)
	}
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
