package proxy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/audit"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/proxy/demand"
	"github.com/queengate/queengate/proxy/refusals"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/quota/meter"
	"github.com/queengate/queengate/wire"
)

// recorder keeps the records that tenants can look up: billable usage, refusals and the audit log.
type recorder struct {
	cache    Cache
	limiter  *quota.Limiter
	journal  *meter.Journal // nil: usage is not metered
	refusals *refusals.Log  // nil: refusals are not recorded
	audit    *audit.Log     // nil: destructive requests are not recorded
}

// RecordTo makes the gateway record demand for plan previews, and refusals for lookups. Call it before Run.
func (g *Gateway) RecordTo(d *demand.Recorder, r *refusals.Log) {
	g.loads.Demand, g.recorder.refusals = d, r
}

// beforeBody reports whether a limit can refuse a request whose body is unread. Those refusals are demand too, and
// countRefusal records them.
func beforeBody(l *wire.Limit) bool {
	return l.Name == plans.LimitRequests || l.Name == plans.LimitBody
}

// recordRefusedDemand records a request that the plan has refused with e.
func (ex *exchange) recordRefusedDemand(quotaReq *quota.Request, e *wire.Error) {
	if e.Limit != nil && !beforeBody(e.Limit) && !ex.hasScopedToken() {
		ex.load.Demand.Refused(quotaReq, e.Limit, ex.start)
	}
}

// recordDemand records a request that the plan has admitted.
func (ex *exchange) recordDemand(quotaReq *quota.Request) {
	if ex.hasScopedToken() {
		return
	}
	t := ex.load.Demand
	t.Request(quotaReq, "", ex.start)
	switch {
	case ex.pops():
		t.Polled(ex.pop.Group, ex.start)
	case fetches(ex.route):
		t.Polled(ex.auditTarget, ex.start) // a Kafka group or topic; too many names do no harm
	}
	needed := make([]wire.Feature, 0, 4)
	if f := ex.route.RequiredFeature(); f != "" {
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
	rec.recordRefusal(ex, e, e.Code.Status(), sourceGateway)
}

// The sources of a refusal.
const (
	sourceGateway = "gateway"
	sourceBroker  = "broker"
)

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
	rec.recordRefusal(ex, &wire.Error{Code: parsed.Code, Detail: parsed.Error, Limit: (*wire.Limit)(parsed.Limit)}, status, sourceBroker)
}

// recordRefusal is the one place where a refusal is counted and logged for lookups. Call it when the refusal is sent.
func (rec *recorder) recordRefusal(ex *exchange, e *wire.Error, status int, source string) {
	if ex.mayRepeat {
		ex.provisional = &provisionalRefusal{err: e, status: status, source: source}
		return
	}
	if ex.cluster != nil {
		rec.countRefusal(ex, e)
	}
	if rec.refusals != nil {
		rec.logRefusal(ex, e, status, source)
	}
}

// countRefusal counts a refusal for its limit, and records the demand that admit has not seen.
func (rec *recorder) countRefusal(ex *exchange, e *wire.Error) {
	rec.limiter.CountRefusal(ex.cluster, e, time.Now())
	switch l := e.Limit; {
	case l == nil:
	case beforeBody(l):
		ex.load.Demand.Request(&quota.Request{Cost: ex.route.Cost, BodyBytes: int64(l.Used)}, l.Name, ex.start)
	case l.Name == plans.LimitParked: // it may have been admitted first, to look for ready messages
		ex.load.Demand.RefusedPoll(time.Now())
	}
}

func (rec *recorder) logRefusal(ex *exchange, e *wire.Error, status int, source string) {
	cluster, key := ex.cluster, ex.principal.Key
	if cluster == nil && key == nil {
		key = auth.KeyOf(rec.cache.Snapshot(), ex.headers.Authorization) // an expired key still has an owner
	}
	if cluster == nil && key != nil {
		cluster = key.Cluster
	}
	token := ex.tokenRefusal(e)
	if cluster == nil && (token.Issuer != nil || token.Reason == wire.TokenUnknownIssuer) {
		cluster = ex.target.cluster
	}
	var id uuid.UUID
	if cluster != nil {
		id = cluster.ID
	}
	rec.refusals.RecordToken(id, e, token.Reason, time.Now(), func() wire.Refusal {
		r := wire.Refusal{RequestID: ex.id, Status: status, Source: source, Route: ex.route.Name()}
		if cluster != nil {
			r.Tenant, r.Cluster, r.Plan, r.Subject = cluster.Tenant, cluster.Slug, cluster.PlanCode, cmp.Or(ex.subject, token.Subject)
		}
		if token.Issuer != nil {
			r.Issuer, r.KeysError = token.Issuer.Name, token.KeysError
		}
		if external := ex.principal.External; external != nil && cluster != nil {
			r.Rules = external.RuleNames(cluster)
		}
		if key != nil {
			r.Key, r.Subject = &wire.RefusedKey{ID: key.ID, PublicID: key.PublicID, Name: key.Name}, ""
		}
		return r
	})
}

// tokenRefusal returns why e refuses a token, or the zero value if it does not.
func (ex *exchange) tokenRefusal(e *wire.Error) auth.TokenRefusal {
	external := ex.principal.External
	if external != nil && errors.Is(e, wire.ErrRestricted) {
		return auth.TokenRefusal{Reason: wire.TokenRestricted, Issuer: external.Issuer}
	}
	cause, ok := errors.AsType[*auth.TokenRefusal](e)
	if !ok {
		return auth.TokenRefusal{}
	}
	refusal := *cause
	if external != nil { // it was authenticated, and lacks a rule
		refusal.Issuer = external.Issuer
	}
	return refusal
}

var shadowedHeader = []byte(wire.HeaderShadowed)

// countShadowed counts the limits that a broker names in wire.HeaderShadowed, and reports one of them in the limit headers
// and the access log, as for the gateway's own limits.
func (rec *recorder) countShadowed(ex *exchange, names string) {
	for name := range strings.FieldsSeq(names) {
		d, _ := plans.Define(name)
		if limit := d.Amount(&ex.cluster.Limits); limit != nil {
			rec.limiter.BrokerShadowed(ex.cluster, name)
			ex.report = quota.Report{Name: name, Limit: float64(*limit), Mode: plans.Shadow, Shadowed: true}
		}
	}
}

// MeterTo makes the gateway count usage in a journal. Call it before Run.
func (g *Gateway) MeterTo(j *meter.Journal) {
	g.recorder.journal = j
	g.biller.Journal = j
}

var operationsByCost = [...]string{
	wire.CostMessages: "push", wire.CostDelivery: "delivery", wire.CostSettle: "ack", wire.CostMixed: "txn",
	wire.CostReplay: "replay", wire.CostConfigure: "configure",
}

// operation names the kind of a route in usage reports.
func operation(r *wire.Route) string {
	switch {
	case r.Feature() != "":
		return string(r.Feature())
	case fetches(r):
		return "delivery"
	case r.Cost != wire.CostRequest:
		return operationsByCost[r.Cost]
	case r.Class == wire.ClassRead, r.Method == fasthttp.MethodGet, r.Kafka() && r.Flow() == wire.FlowRead:
		return "read"
	}
	return "configure"
}

// meter charges u to the cluster, key or named rule, and operation of an exchange. It runs before the response is written, so that a
// crash of the gateway cannot leave a response uncounted.
func (rec *recorder) meter(ex *exchange, u meter.Usage) {
	if rec.journal == nil || ex.cluster == nil || ex.route == nil {
		return
	}
	if ex.dashboardRead() || ex.hasScopedToken() { // not billed
		return
	}
	u.Cluster = ex.cluster.ID
	u.Op = operation(ex.route)
	if account := ex.principal.MeteredAs(ex.cluster); account != nil {
		u.Key = account.ID
	}
	rec.journal.Add(&u)
}

// meterResponse counts a request. A streamed response calls it twice: with its declared size, and with the bytes sent.
func (rec *recorder) meterResponse(ex *exchange, status, bytesOut int, now time.Time) {
	newBytes := int64(max(0, bytesOut-ex.meteredBytes))
	u := meter.Usage{At: now}
	switch {
	case ex.metered:
		u.BytesOut = newBytes
	case ex.refused && status == httpkit.StatusClientClosed: // it was neither served nor refused
		return
	case ex.refused || isRefusal(status):
		u.Refusals = 1
	default:
		u.Requests = 1
		u.BytesIn = int64(ex.bytesIn)
		u.BytesOut = newBytes
	}
	ex.metered = true
	ex.meteredBytes = bytesOut
	rec.meter(ex, u)
}

// isRefusal reports whether a status is an error other than a missing queue or key.
func isRefusal(status int) bool {
	return status >= fasthttp.StatusBadRequest && status != fasthttp.StatusNotFound && status != httpkit.StatusClientClosed
}

// MeterStorage samples the retained bytes and KV bytes of all clusters, or of those that used this gateway in the last minute.
// Of the latter, one that only polls or reads is sampled once in each minute, and again if its storage changes.
// It also bills their redrives, and reports the cells' epochs and expired groups. A cell that does not respond gives no sample.
func (g *Gateway) MeterStorage(ctx context.Context, all bool) {
	g.biller.SampleStorage(ctx, all, time.Now())
}
