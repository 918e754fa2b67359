package proxy

import (
	"bytes"
	"encoding/json"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/controlplane/schedule"
	"github.com/queengate/queengate/internal/httpkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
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
