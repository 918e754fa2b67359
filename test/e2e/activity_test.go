package e2e

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

func TestActivityRanksClustersAndShowsPausedCells(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	op := s.asOperator(t)
	plan := op.newPlan()
	throttled, throttledQueues := op.newTenantOn(plan)
	busy, busyQueues := op.newTenantOn(plan)
	op.want(200, "PATCH /clusters/"+throttled, `{"overrides":{"max_msgs_per_sec":0.001,"msgs_burst":1}}`)
	busyQueues.want(201, "POST /api/v1/push", items("q", "p", "t", 40))
	for _, status := range []int{201, 429, 429} {
		throttledQueues.pushOne(status)
	}
	throttledQueues.want(400, "POST /api/v1/push", `{"items":7}`)
	// Twelve more clusters were busier three hours ago.
	op.exec(t, `SELECT queengate.create_cluster(id, 'old-' || i, $2, 'local') FROM queengate.tenants, generate_series(1, 12) i WHERE slug = $1`, busy, plan)
	op.exec(t, `SELECT queengate.add_usage('1', 1, json_agg(json_build_object('cluster', id, 'key', id, 'op', 'push',
		'minute', now() - interval '3 hours', 'n', ARRAY[100 * substr(slug, 5)::int, 0, 0, 0, 0, 0, 0, 0, 0])))
		FROM queengate.clusters WHERE slug LIKE 'old-%'`)

	activity := func(window string) wire.Activity {
		return decode[wire.Activity](t, op.get("/activity?window="+window).body)
	}
	testkit.Eventually(t, time.Minute, "storage samples", func() bool { return len(activity("5m").ByStorage) == 2 })
	op.get("/activity").has(`{
		"by_traffic": [{"cluster":%[1]q,"requests":1,"messages_stored":40}, {"cluster":%[2]q}],
		"by_storage": [{"cluster":%[1]q}, {"cluster":%[2]q}],
		"by_refusals": [{"cluster":%[2]q,"tenant":%[2]q,"plan":%[3]q,"refusals":3,"cause":{"code":"rate_limited","limit":"msgs"}}],
		"cells": [{"cell":"local","requests":2,"refusals":3,"messages_stored":41}]}`, busy, throttled, plan)
	if top := activity("1h").ByTraffic; len(top) != 2 {
		t.Errorf("last hour: got %+v, want two clusters", top)
	}
	if day := activity("24h"); len(day.ByTraffic) != 10 || day.ByTraffic[0].Cluster != "old-12" || day.Cells[0].Requests != 7802 {
		t.Errorf("last day: got %+v, want the top ten, and all clusters in the cell's sum", day)
	}
	op.want(400, "GET /activity?window=7d", nil).has(`{"field":"window"}`)

	op.want(201, "POST /cells", m{"slug": "unreachable", "base_url": op.proc.Credentials.OpsURL}) // not a broker
	op.want(200, "PUT /cells/local/maintenance", `{"pop":true}`)
	testkit.Eventually(t, time.Minute, "the pause and the new cell", func() bool {
		cells := activity("5m").Cells
		return len(cells) == 2 && cells[0].Maintenance != nil && *cells[0].Maintenance.Pop && cells[1].Maintenance == nil
	})
	busyQueues.get("/api/console/maintenance").has(`{"pop":true,"push":false}`)
}

func TestRecentRefusalsArePagedPerCluster(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, queues := op.newTenant()
	_, otherQueues := op.newTenant()
	_, viewer := op.newMember(slug, "viewer")
	refuse := func(a adminClient) string { return a.want(400, "POST /api/v1/push", `{"items":7}`).text("request_id") }
	expired, first, second := refuse(queues), refuse(queues), refuse(queues)
	refuse(otherQueues)
	op.get("/refusals/" + expired)
	// JSON with U+0000 can be stored, but SQL cannot look into it.
	op.exec(t, `UPDATE queengate.refusals SET detail = replace(detail::text, 'bad body', '\u0000')::json WHERE request_id = $1`, first)
	op.exec(t, "UPDATE queengate.refusals SET at = at - interval '25 hours' WHERE request_id = $1", expired)

	page := viewer.get("/api/console/refusals?limit=1").has(`{"items":[{"request_id":%q,"code":"invalid_request"}]}`, second)
	if !strings.Contains(string(page.body), "Correct the request") {
		t.Errorf("no fix in %s", page.body)
	}
	viewer.get("/api/console/refusals?after="+page.text("next")).has(`{"items":[{"request_id":%q}]}`, first)
	if got := op.get("/refusals?cluster=" + slug).column("request_id"); !slices.Equal(got, []string{second, first}) {
		t.Errorf("got %v, want %s and %s", got, second, first)
	}
	op.want(404, "GET /refusals?cluster=none", nil)
}

func TestClusterPreview(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	plan := func(limits string) string {
		return op.want(201, "POST /plans", m{"code": uniqueSlug(), "limits": json.RawMessage(limits)}).text("code")
	}
	small := plan(`{"max_msgs_per_sec":0.001,"msgs_burst":2}`)
	slug, queues := op.newTenantOn(small)
	for _, status := range []int{201, 201, 429, 429, 429} {
		queues.pushOne(status)
	}
	preview := func(patch any) (r adminReply) {
		testkit.Eventually(t, time.Minute, "a complete preview", func() bool {
			r = op.want(200, "POST /clusters/"+slug+"/preview", patch)
			return !strings.Contains(string(r.body), "cell local")
		})
		return r
	}
	const remaining = `{"items":[],"remaining":[{"limit":"msgs","refused_before":3,"refused":%d}]}`
	preview(`{}`).has(remaining, 3).has(`{"warnings":[]}`)
	preview(m{"plan": plan(`{"max_msgs_per_sec":0.001,"msgs_burst":4}`)}).has(remaining, 1)
	op.preview(small, `{"limits":{"msgs_burst":4}}`).has(remaining, 1)
	preview(m{"plan": plan(`{"max_queues":0}`)}).has(`{"items":[{"limit":"queues","over_now":true}],"remaining":[{"limit":"msgs","unlimited":true}]}`)
	preview(`{"modes":{"msgs":"shadow"}}`).has(remaining, 0)
	preview(`{"overrides":{"max_msgs_per_sec":5000,"msgs_burst":null}}`).has(remaining, 0).has(`{"warnings":[]}`)
	for _, r := range []adminReply{preview(`{"overrides":{"max_msgs_per_sec":5000}}`), op.preview(small, `{"limits":{"max_msgs_per_sec":5000}}`)} {
		if !strings.Contains(string(r.body), "its burst only 2, so a larger batch gets 413") {
			t.Errorf("no warning in %s", r.body)
		}
	}

	op.want(400, "POST /clusters/"+slug+"/preview", `{"plan":"none"}`).has(`{"field":"plan"}`)
	op.want(400, "POST /clusters/"+slug+"/preview", `{"overrides":{"max_qeues":1}}`).has(`{"field":"overrides.max_qeues"}`)
	op.get("/clusters/"+slug).has(`{"plan":%q,"overrides":{}}`, small)
}

func TestAuditNamesTargets(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, queues := op.newTenant()
	email, admin := op.newMember(slug, "admin")
	id := admin.want(201, "POST /api/console/keys", `{"name":"reports","scopes":["read"]}`).text("id")
	admin.get("/api/console/audit?limit=1&q=API+key+issued").has(`{"items":[{"target":%q,"target_name":"reports"}]}`, id)
	admin.get("/api/console/audit?limit=1&action=cluster_role_granted").has(`{"items":[{"target_name":%q}]}`, email)

	// A tenant chooses the names of its queues, so they must not be looked up.
	queues.want(200, "POST /api/v1/configure", m{"queue": id})
	if r := op.get("/audit?action=queue_configured&cluster=" + slug); !slices.Equal(r.column("target_name"), []string{"<nil>"}) {
		t.Errorf("got %s, want one entry without target_name", r.body)
	}
}
