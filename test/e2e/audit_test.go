package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestDestructiveActionsAreAudited(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, queues := op.newTenant()
	op.want(200, "PATCH /clusters/"+slug, `{"plan":"pro"}`)
	email, admin := op.newMember(slug, "admin")
	_, viewer := op.newMember(slug, "viewer")
	newest := func() adminReply { return admin.get("/api/console/audit?limit=1") }
	queues.pushOne(201)
	queues.want(200, "GET /api/v1/pop/queue/orders?consumerGroup=mail&subscriptionMode=all&autoAck=true", nil)

	for _, c := range []struct {
		request string
		body    any
		entry   string
	}{
		{
			"POST /api/v1/configure", `{"queue":"orders","options":{"retentionSeconds":604800}}`,
			`"action":"queue_configured","target":"orders","meta":{"request":{"options":{"retentionSeconds":604800}},"result":{"options":{"retentionSeconds":604800}}}`,
		},
		{"POST /api/v1/consumer-groups/mail/queues/orders/seek", `{"toEnd":true}`, `"action":"group_moved","target":"mail/orders","meta":{"request":{"toEnd":true}}`},
		{"POST /api/v1/consumer-groups/mail/queues/orders/pause", nil, `"action":"group_paused","target":"mail/orders"`},
		{"POST /api/v1/consumer-groups/mail/queues/orders/resume", nil, `"action":"group_resumed","target":"mail/orders"`},
		{"POST /api/v1/configure", `{"queue":"jobs","options":{"unordered":true}}`, `"action":"queue_configured","target":"jobs"`},
		{"PUT /api/v1/schedules/daily", `{"queue":"jobs","cron":"@daily","paused":true,"payload":"secret"}`, `"action":"schedule_saved"`},
		{"POST /api/v1/schedules/daily/run", nil, `"action":"schedule_run","target":"daily","meta":{"result":{"queue":"jobs"}}`},
		{"POST /api/v1/queues/jobs/jobs/retry", `{"offset":0}`, `"action":"job_retried","target":"jobs","meta":{"request":{"offset":0}}`},
		{"POST /api/v1/queues/jobs/jobs/retry-all", nil, `"action":"jobs_retried","target":"jobs","meta":{"result":{"retried":0}}`},
		{"POST /api/v1/queues/jobs/jobs/cancel", `{"offset":0,"consumerGroup":"__QUEUE_MODE__"}`, `"action":"job_cancelled","target":"jobs","meta":{"result":{"previousState":"waiting"}}`},
		{"DELETE /api/v1/consumer-groups/mail", nil, `"action":"group_deleted","target":"mail"`},
		{"DELETE /api/v1/dlq?queue=orders&consumerGroup=mail", nil, `"action":"dead_letters_purged","target":"orders","meta":{"query":"queue=orders&consumerGroup=mail"}`},
		{"POST /api/v1/dlq/redrive", `{"queue":"orders"}`, `"action":"redrive_started","target":"orders"`},
		{"DELETE /api/v1/queues/orders/clear", nil, `"action":"queue_cleared","target":"orders"`},
		{"DELETE /api/v1/kv/n/k", nil, `"action":"kv_key_deleted","target":"n/k"`},
		{"POST /api/v1/kv", `[{"op":"put","ns":"n","key":"a","value":"secret","forever":true},{"op":"delete","ns":"n","key":"b"}]`, `"action":"kv_key_deleted","target":"n/b"`},
		{"POST /api/v1/timers", `[{"op":"cancel","queue":"orders","timerKey":"t"}]`, `"action":"timer_cancelled","target":"orders/t"`},
		{"POST /api/v1/ephemeral/reset", `{"queue":"live"}`, `"action":"ephemeral_queue_cleared","target":"live"`},
	} {
		if r := queues.do(c.request, c.body); r.status >= 300 {
			t.Fatalf("%s: %d %s", c.request, r.status, r.body)
		}
		if r := newest().has(`{"items":[{"actor":"api_key","actor_name":"default",%s}]}`, c.entry); strings.Contains(string(r.body), "secret") {
			t.Errorf("the entry holds a value: %s", r.body)
		}
	}

	asAdmin, asViewer, asOperator := admin.bearer(slug), viewer.bearer(slug), op.operatorSession().bearer(slug)
	before := newest().column("id")[0]
	asViewer.want(403, "DELETE /api/v1/resources/queues/orders", nil)
	queues.pushOne(201)
	queues.want(200, "POST /api/v1/dlq/redrive", `{"queue":"orders","dryRun":true}`)
	queues.want(200, "POST /api/v1/kv", `[{"op":"get","ns":"n","key":"a"}]`)
	newest().has(`{"items":[{"id":%q}]}`, before)

	asOperator.want(200, "DELETE /api/v1/queues/orders/clear", nil)
	if r := newest().has(`{"items":[{"actor":"user","actor_name":"operator"}]}`); strings.Contains(string(r.body), "127.0.0.1") {
		t.Errorf("a tenant sees the address of an operator: %s", r.body)
	}
	asAdmin.want(200, "DELETE /api/v1/resources/queues/orders", nil)
	op.get("/audit?tenant="+slug+"&action=queue_deleted&q=ORDERS&actor="+email).has(`{"items":[{"cluster":%q,"meta":{"client":"127.0.0.1"}}]}`, slug)
	admin.get("/api/console/audit?actor=default&action=queue_cleared").has(`{"items":[{"actor":"api_key"}]}`)

	other, _ := op.newTenant()
	_, outsider := op.newMember(other, "admin")
	outsider.get("/api/console/audit?actor=default").has(`{"items":[]}`)
}

func TestTheEndOfEncryptionIsAudited(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, app := op.newTenant()
	for _, c := range []struct {
		caller      adminClient
		queue, rest string
	}{
		{app, "omitted", `"mode": "replace", "leaseTime": 30`},
		{app, "merged", `"leaseTime": 30`},
		{app, `"encryptionEnded":true`, `"encryptionEnabled": true`},
		{op.scopedToken(slug, "configuration"), "explicit", `"mode": "merge", "encryptionEnabled": false`},
	} {
		app.want(200, configureRoute, m{"queue": c.queue, "encryptionEnabled": true})
		for range 2 {
			c.caller.want(200, configureRoute, fmt.Sprintf(`{"queue": %q, %s}`, c.queue, c.rest))
		}
	}
	op.get("/audit?action=queue_encryption_ended&cluster=" + slug).has(`{"items": [
		{"target": "explicit", "actor": "api_key", "meta": {"request": {"encryptionEnabled": false}}},
		{"target": "omitted", "actor_name": "default", "meta": {"request": {"leaseTime": 30}}}]}`)
}
