package proxy

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/controlplane/audit"
	"github.com/queengate/queengate/internal/controlplane/demand"
	"github.com/queengate/queengate/internal/controlplane/refusals"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// recorder keeps the records that tenants can look up: refusals and the audit log.
type recorder struct {
	book     Book
	gate     *quota.Gate
	refusals *refusals.Log // nil: refusals are not recorded
	audit    *audit.Log    // nil: destructive requests are not recorded
}

// RecordTo makes the gateway record demand for plan previews, and refusals for lookups. Call it before Run.
func (g *Gateway) RecordTo(d *demand.Recorder, r *refusals.Log) {
	g.loads.Demand, g.recorder.refusals = d, r
}

// beforeBody reports whether a limit can refuse a request whose body is unread. Those refusals are demand too, and
// recordGatewayRefusal records them.
func beforeBody(l *wire.Limit) bool {
	return l.Name == plans.LimitRequests || l.Name == plans.LimitBody
}

// recordDemand records a request that the plan has admitted, or refused with e.
func (ex *exchange) recordDemand(ask *quota.Ask, e *wire.Error) {
	if ex.hasScopedToken() {
		return
	}
	t := ex.load.Demand
	if ex.admission == nil {
		if e != nil && e.Limit != nil && !beforeBody(e.Limit) {
			t.Request(ask, e.Limit.Name, ex.start)
		}
		return
	}
	t.Request(ask, "", ex.start)
	needed := make([]wire.Feature, 0, 4)
	if f := ex.route.Gate(); f != "" {
		needed = append(needed, f)
	}
	for _, r := range ex.requirements {
		if r.flow.In() && !slices.Contains(needed, r.feature) {
			needed = append(needed, r.feature)
		}
	}
	for _, f := range needed {
		if t.Feature(f, ex.start); f == wire.FeatureTimers {
			t.TimerDelay(ex.timerDelay, ex.start)
		}
	}
}

func (rec *recorder) recordGatewayRefusal(ex *exchange, e *wire.Error) {
	if ex.mount != nil || ex.hasScopedToken() && e.Code == wire.RateLimited { // a long diff is throttled routinely
		return
	}
	if l := e.Limit; l != nil && beforeBody(l) {
		ex.load.Demand.Request(&quota.Ask{Cost: ex.route.Cost, BodyBytes: int64(l.Used)}, l.Name, ex.start)
	}
	if e.Limit != nil && e.Limit.Name == plans.LimitParked { // it may have been admitted first, to look for ready messages
		ex.load.Demand.RefusedPoll(time.Now())
	}
	rec.recordRefusal(ex, e, e.Code.Status(), "gateway")
}

// recordBrokerResponse records and counts a broker's response if it is a refusal.
func (rec *recorder) recordBrokerResponse(ex *exchange, status int, body []byte) {
	if !isRefusal(status) {
		return
	}
	var parsed struct {
		Code  wire.Code
		Error string
		Limit *wire.RefusedLimit
	}
	if json.Unmarshal(body, &parsed) != nil || parsed.Code.Text() == "" {
		parsed.Code = codeOfResponse(status, body)
	}
	if parsed.Limit != nil {
		rec.gate.BrokerRefused(ex.cluster, parsed.Limit.Name)
	}
	rec.recordRefusal(ex, &wire.Error{Code: parsed.Code, Detail: parsed.Error, Limit: (*wire.Limit)(parsed.Limit)}, status, "broker")
}

func (rec *recorder) recordRefusal(ex *exchange, e *wire.Error, status int, source string) {
	if rec.refusals == nil {
		return
	}
	cluster, key := ex.cluster, ex.principal.Key
	if cluster == nil && key == nil {
		key = auth.KeyOf(rec.book.Snapshot(), ex.headers.Authorization) // an expired key still has an owner
	}
	if cluster == nil && key != nil {
		cluster = key.Cluster
	}
	var id uuid.UUID
	if cluster != nil {
		id = cluster.ID
	}
	rec.refusals.Record(id, e, time.Now(), func() wire.Refusal {
		r := wire.Refusal{RequestID: ex.id, Status: status, Source: source, Route: ex.route.Name()}
		if cluster != nil {
			r.Tenant, r.Cluster, r.Plan, r.Subject = cluster.Tenant, cluster.Slug, cluster.PlanCode, ex.subject
		}
		if key != nil {
			r.Key, r.Subject = &wire.RefusedKey{ID: key.ID, PublicID: key.PublicID, Name: key.Name}, ""
		}
		return r
	})
}

var shadowedHeader = []byte(wire.HeaderShadowed)

// countShadowed counts the limits that a broker names in wire.HeaderShadowed, and reports one of them in the limit headers
// and the access log, as for the gateway's own limits.
func (rec *recorder) countShadowed(ex *exchange, names string) {
	for name := range strings.FieldsSeq(names) {
		d, _ := plans.Define(name)
		if limit := d.Amount(&ex.cluster.Limits); limit != nil {
			rec.gate.BrokerShadowed(ex.cluster, name)
			ex.report = quota.Report{Name: name, Limit: float64(*limit), Mode: plans.Shadow, Shadowed: true}
		}
	}
}
