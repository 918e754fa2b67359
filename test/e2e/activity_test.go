package e2e

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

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

func TestRecentRefusalsAreFilteredByLimit(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	refuse := func() (slug string, ids []string) {
		slug, queues := op.newTenant()
		op.want(200, "PATCH /clusters/"+slug, `{"overrides":{"max_batch_items":1}}`)
		for range 2 {
			ids = append(ids, queues.want(413, "POST /api/v1/push", items("q", "p", "t", 2)).text("request_id"))
		}
		queues.want(400, "POST /api/v1/push", `{"items":7}`)
		return slug, ids
	}
	slug, ids := refuse()
	_, otherIDs := refuse()
	_, viewer := op.newMember(slug, "viewer")

	const ofBatch = "/api/console/refusals?limit_name=batch"
	page := viewer.get(ofBatch+"&limit=1").has(`{"items":[{"request_id":%q}]}`, ids[1])
	viewer.get(ofBatch+"&after="+page.text("next")).has(`{"items":[{"request_id":%q}]}`, ids[0])
	viewer.get("/api/console/refusals?limit_name=payload").has(`{"items":[]}`)
	viewer.want(400, "GET /api/console/refusals?limit_name=max_batch_items", nil).has(`{"field":"limit_name"}`)
	op.get("/refusals?limit_name=batch&cluster="+slug).has(`{"items":[{"request_id":%q},{"request_id":%q}]}`, ids[1], ids[0])
	ofAll := op.get("/refusals?limit_name=batch&limit=1000").column("request_id")
	if !slices.Contains(ofAll, ids[0]) || !slices.Contains(ofAll, otherIDs[0]) {
		t.Errorf("got %v, want the refusals of both clusters", ofAll)
	}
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
