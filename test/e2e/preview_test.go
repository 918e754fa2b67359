package e2e

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// newPlan creates a plan with every feature and no limits.
func (a adminClient) newPlan() string {
	features := m{}
	for _, f := range wire.PlanFeatures() {
		features[string(f)] = true
	}
	return a.want(201, "POST /plans", m{"code": uniqueSlug(), "features": features}).text("code")
}

func (a adminClient) newTenantOn(plan string) (slug string, queues adminClient) {
	slug = uniqueSlug()
	queues = a.with(key(a.want(200, "POST /bootstrap", m{"tenant_slug": slug, "cell": "local", "plan": plan}).text("api_key")))
	testkit.Eventually(a.t, time.Minute, "the gateway to load the cluster", func() bool { return a.do("GET /clusters/"+slug+"/effective", nil).status == 200 })
	return slug, queues
}

// preview asks again if the local cell was too slow to report its levels.
func (a adminClient) preview(plan string, patch any) (r adminReply) {
	a.t.Helper()
	testkit.Eventually(a.t, time.Minute, "a complete preview", func() bool {
		r = a.want(200, "POST /plans/"+plan+"/preview", patch)
		return !strings.Contains(string(r.body), "cell local")
	})
	return r
}

// Each limit is previewed after two requests and then applied. A twin cluster that sends the same two requests must be
// refused as predicted, and the refusal must be explained and counted.
func TestPreviewAndRefusalOfEachLimit(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	s := shared(t)
	const (
		push      = `POST /api/v1/push {"items":[{"queue":"q","partition":"a#","payload":1234},{"queue":"q","partition":"b#","payload":1}]}`
		configure = `POST /api/v1/configure {"queue":"q#","options":{"retentionEnabled":true,"retentionSeconds":#000}}`
		put       = `[{"op":"put","ns":"n","key":"#","value":1,"forever":true}]}`
		schedule  = `[{"op":"schedule","queue":"q","timerKey":"#","delayMs":#000000,"txn":"#","payload":"MQ=="}]}`
		ephemeral = `POST /api/v1/ephemeral/push {"queue":"q#","messages":[{"payload":1234}]}`
	)
	for _, c := range []struct {
		limit, field string
		allowed      float64
		request      string
		refused      int
		predicted    string
	}{
		{"req", "max_req_per_sec", .001, push, 1, `"refused":1`},
		{"msgs", "max_msgs_per_sec", .001, push, 2, `"refused":2`},
		{"bytes", "max_bytes_per_sec", .001, push, 2, `"refused":2`},
		{"delivery", "max_delivery_per_sec", 0, "GET /api/v1/pop/queue/q ", 2, `"refused":2`},
		{"parked", "max_parked_pops", 0, "GET /api/v1/pop/queue/q?wait=true&timeout=50 ", 2, `"refused":2`},
		{"payload", "max_payload_bytes", 3, push, 2, `"refused":2,"peak":4`},
		{"batch", "max_batch_items", 1, push, 2, `"refused":2,"peak":2`},
		{"body", "max_body_bytes", 50, push, 2, `"refused":2`},
		{"storage", "max_retained_bytes", 0, push, 2, `"refused":2,"peak":10,"over_now":true`},
		{"month", "monthly_msgs_quota", 1, push, 2, `"refused":2,"over_now":true`},
		{"partitions", "max_partitions_per_queue", 3, push, 1, `"peak":4,"over_now":true`},
		{"queues", "max_queues", 1, configure, 1, `"peak":2,"over_now":true`},
		{"retention", "max_retention_seconds", 1000, configure, 1, `"refused":1,"peak":2000`},
		{"kv_reads", "kv_reads_per_sec", .001, `POST /api/v1/kv {"operations":[{"op":"get","ns":"n","key":"#"}]}`, 1, `"refused":1`},
		{"kv_writes", "kv_writes_per_sec", .001, `POST /api/v1/kv {"operations":` + put, 1, `"refused":1`},
		{"kv_rows", "kv_max_rows", 1, `POST /api/v1/kv {"operations":` + put, 1, `"peak":2`},
		{"kv_bytes", "kv_max_bytes", 5, `POST /api/v1/transaction {"operations":[],"kv":` + put, 1, `"peak":6`},
		{"timers", "max_timers", 1, `POST /api/v1/transaction {"operations":[],"timers":` + schedule, 1, `"peak":2`},
		{"timer_horizon", "timer_horizon_s", 1000, `POST /api/v1/timers {"operations":` + schedule, 1, `"refused":1,"peak":2000`},
		{"stream_queries", "stream_queries", 1, `POST /streams/v1/queries {"name":"s#","source_queue":"q","config_hash":"h"}`, 1, `"peak":2`},
		{"groups", "max_consumer_groups", 1, "GET /api/v1/pop/queue/q?consumerGroup=g# ", 1, `"peak":2`},
		{"schedules", "max_schedules", 1, `PUT /api/v1/schedules/s# {"queue":"q","cron":"* * * * *","payload":1,"paused":true}`, 1, `"peak":2`},
		{"eph_queues", "eph_max_queues", 1, ephemeral, 1, `"peak":2`},
		{"eph_bytes", "eph_max_bytes", 7, ephemeral, 1, `"peak":8`},
	} {
		t.Run(c.limit, func(t *testing.T) {
			t.Parallel()
			op := s.asOperator(t)
			send := func(a adminClient) (refusals []adminReply) {
				for _, n := range []string{"1", "2"} {
					f := strings.SplitN(strings.ReplaceAll(c.request, "#", n), " ", 3)
					if r := a.do(f[0]+" "+f[1], f[2]); r.status >= 400 {
						refusals = append(refusals, r)
					}
				}
				return refusals
			}
			plan, patch := op.newPlan(), m{"limits": m{c.field: c.allowed}}
			slug, queues := op.newTenantOn(plan)
			if refusals := send(queues); refusals != nil {
				t.Fatalf("refused without a limit: %s", refusals[0].body)
			}
			op.preview(plan, patch).has(`{"items":[{"cluster":%q,"limit":%q,"allowed":%v,%s}]}`, slug, c.limit, c.allowed, c.predicted)

			op.want(200, "PATCH /plans/"+plan, patch)
			twin, queues := op.newTenantOn(plan)
			refusals := send(queues)
			if len(refusals) != c.refused {
				t.Fatalf("got %d refusals, want %d", len(refusals), c.refused)
			}
			sent := decode[wire.Refusal](t, refusals[0].body)
			found := op.get("/refusals/"+sent.RequestID).has(`{"code":%q,"status":%d,"cluster":%q,"key":{"name":"default"},"limit":{"name":%q,"limit":%v,"used":%v}}`,
				sent.Code, refusals[0].status, twin, c.limit, sent.Limit.Limit, sent.Limit.Used)
			bursts := strings.NewReplacer("max_msgs_per_sec", "msgs_burst", "max_bytes_per_sec", "bytes_burst")
			if field := bursts.Replace(c.field); !strings.Contains(found.text("fix"), field) {
				t.Errorf("the fix does not name %s: %s", field, found.body)
			}
			d, _ := plans.Define(c.limit)
			held := d.AtBroker() && c.limit != wire.LimitTimerHorizon || c.limit == plans.LimitSchedules
			testkit.Eventually(t, time.Minute, "the Limits page to show the refusals and the level", func() bool {
				return slices.ContainsFunc(decode[wire.EffectiveLimits](t, op.get("/clusters/"+twin+"/effective").body).Levels, func(l wire.LimitLevel) bool {
					return l.Name == c.limit && l.Refused >= int64(c.refused) && (!held || l.Used != nil && *l.Used == sent.Limit.Used)
				})
			})
		})
	}
}

func TestPreviewRespectsOverridesAndModesAndSavesNothing(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	plan := op.newPlan()
	busy := func() string {
		slug, queues := op.newTenantOn(plan)
		queues.want(201, "POST /api/v1/push", items("q", "p", "t", 3))
		return slug
	}
	plain, overridden, shadowed := busy(), busy(), busy()
	op.exec(t, `SELECT queengate.set_limit_override(id, '{"max_batch_items":3}') FROM queengate.clusters WHERE slug = $1`, overridden)
	op.want(200, "PATCH /clusters/"+shadowed, `{"modes":{"batch":"shadow"}}`)
	kvUser, queues := op.newTenantOn(plan)
	queues.want(200, "PUT /api/v1/kv/n/k", `{"value":1,"forever":true}`)
	affects := func(patch string, want ...string) {
		t.Helper()
		if r := op.preview(plan, patch).has(`{"clusters":4}`); !slices.Equal(r.column("cluster"), want) {
			t.Errorf("%s: got %s, want %v", patch, r.body, want)
		}
	}
	const shadow = `{"limits":{"max_batch_items":2},"modes":{"batch":"shadow","key_req":"shadow"}}`
	affects(`{}`)
	affects(shadow)
	affects(`{"limits":{"max_batch_items":3,"max_queues":2}}`)
	affects(`{"limits":{"max_queues":1}}`, plain, overridden, shadowed) // they could create no further queue
	affects(`{"limits":{"max_batch_items":2}}`, plain)
	affects(`{"features":{}}`, kvUser)
	affects(`{"limits":{"max_retention_seconds":60},"unbounded_retention":"refuse"}`, plain, overridden, shadowed)
	op.get("/plans/" + plan).has(`{"limits":{"max_batch_items":null},"features":{"kv":true}}`)

	op.want(200, "PATCH /plans/"+plan, shadow)
	affects(`{"modes":{}}`, plain)
	if r := op.preview(plan, `{"modes":{}}`); !strings.Contains(string(r.body), "key_req is not previewed") {
		t.Errorf("no warning in %s", r.body)
	}
	op.want(400, "POST /plans/"+plan+"/preview", `{"limits":{"max_qeues":1}}`).has(`{"field":"limits.max_qeues"}`)
	op.want(404, "POST /plans/none/preview", `{}`)
}

func TestTenantsFindOnlyTheirOwnRefusals(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, queues := op.newTenantOn(op.newPlan())
	_, viewer := op.newMember(slug, "viewer")
	const lookup = "GET /api/console/refusals/"
	for _, id := range []string{op.anonymous().pushOne(401).text("request_id"), queues.pushOne(201).header.Get(wire.HeaderRequestID), uuid.NewString(), "x"} {
		viewer.want(404, lookup+id, nil)
	}
	op.exec(t, "UPDATE queengate.api_keys SET expires_at = now() WHERE cluster_id = (SELECT id FROM queengate.clusters WHERE slug = $1)", slug)
	var r adminReply
	testkit.Eventually(t, time.Minute, "the key to expire", func() bool {
		r = queues.do("GET /api/v1/resources/queues", nil)
		return r.status == 401
	})
	viewer.want(200, lookup+r.text("request_id"), nil).has(`{"code":"key_expired","key":{"name":"default"},"route":"GET /api/v1/resources/queues"}`)
}
