package monitor

import (
	"testing"
	"time"
)

// wantCurrent compares the stored findings of all clusters, worst first.
func (w *world) wantCurrent(want ...string) {
	w.t.Helper()
	wantRows(w.t, w.query(`SELECT concat_ws(' ', slug, f ->> 'severity', f ->> 'text')
		FROM queengate.current_findings JOIN queengate.clusters ON id = cluster_id, jsonb_array_elements(findings) f
		ORDER BY f -> 'rank', f -> 'size' DESC`), want...)
}

func (w *world) refuse(cluster any, detail string, count int) {
	w.query(`INSERT INTO queengate.refusals SELECT gen_random_uuid(), $1, clock_timestamp(), $2::text::json
		FROM generate_series(1, $3) RETURNING ''`, cluster, detail, count)
}

func TestCurrentFindingsNeedNoReceiver(t *testing.T) {
	w := newWorld(t)
	m := w.gateway()
	w.groups, w.queues = failingGroup, deadLetters(3)
	w.pass(1, m)
	w.wantCurrent("acme critical Jobs in q are failing for g, with 2 retrying", "acme warning 3 dead letters to review in q")
	wantRows(t, w.query("SELECT findings::text FROM queengate.current_findings WHERE findings::text LIKE '%4111%'"))

	w.groups, w.queues = "", deadLetters(4)
	w.pass(5, m)
	w.wantCurrent("acme warning 4 dead letters to review in q")
	w.down = true
	w.pass(2, m)
	w.wantCurrent("acme warning 4 dead letters to review in q")

	// The first receiver still gets the finding, although the operator has seen it for a while.
	w.down = false
	h := w.listen(w.acme, findingEvents)
	w.pass(4, m)
	h.want(summaries, "finding.opened 4 dead letters to review in q")
}

func TestBacklogsAreMeasuredWhileNothingIsDelivered(t *testing.T) {
	w := newWorld(t)
	m := w.gateway()
	const pending = "SELECT backlog #>> '{groups,0,pending}' FROM queengate.backlogs WHERE cluster_id = $1"
	w.groups = failingGroup
	w.pass(1, m)
	w.switches.Pop = new(true)
	w.groups = `[{"name":"g","queue":"q","lagMessages":9,"stopped":true,"lastPollAt":"2020-01-01T00:00:00Z"}]`
	w.pass(1, m)
	wantRows(t, w.query(pending, w.acme), "9")
	w.wantCurrent("acme critical Jobs in q are failing for g, with 2 retrying")

	w.query("SELECT queengate.set_cluster_status($1, 'suspended')", w.acme)
	w.pass(1, m)
	w.wantCurrent("acme warning The cluster is suspended, so its requests are refused")
}

func TestThrottlingIsRankedByWhatIsRefusedNow(t *testing.T) {
	w := newWorld(t)
	m := w.gateway()
	const throttled, malformed = `{"status":429,"limit":{"name":"msgs"}}`, `{"status":400,"code":"invalid_request"}`
	w.refuse(w.rival, throttled, 200)
	w.advance(time.Minute)
	w.refuse(w.acme, throttled, 2)
	w.refuse(w.acme, malformed, 400)
	w.pass(1, m)
	w.wantCurrent("acme critical Message rate limit: 2 requests refused", "rival warning Message rate limit: 200 requests refused")
	w.advance(5 * time.Minute)
	w.pass(1, m)
	w.wantCurrent()
}

func TestFloodsOfRefusalsAreRankedByTheirWholeCount(t *testing.T) {
	w := newWorld(t)
	m := w.gateway()
	count := func(cluster any, requests int) {
		w.query(`SELECT queengate.add_refusal_counts(jsonb_build_array(jsonb_build_object(
			'cluster_id', $1::uuid, 'limit_name', 'msgs', 'shadowed', false, 'requests', $2::int, 'last_at', now())))`, cluster, requests)
	}
	for range 10 {
		count(w.acme, 100_000)
		w.advance(time.Minute)
	}
	w.advance(5 * time.Minute)
	const throttled = `{"status":429,"limit":{"name":"msgs"}}`
	w.refuse(w.acme, throttled, 589)
	w.refuse(w.rival, throttled, 1000)
	count(w.acme, 589)
	w.pass(1, m)
	w.wantCurrent("acme critical Message rate limit: 589 requests refused", "rival critical Message rate limit: at least 300 requests refused")

	count(w.rival, 5000)
	w.advance(time.Minute)
	count(w.rival, 300)
	count(w.rival, 59)
	w.pass(1, m)
	w.wantCurrent("rival warning Message rate limit: 5,359 requests refused", "acme warning Message rate limit: 589 requests refused")
	wantRows(t, w.query("SELECT count(*)::text FROM queengate.refusal_counts, jsonb_each(by_minute) WHERE cluster_id = $1", w.acme), "6")
}

func TestSizesInDifferentUnitsAreNotCompared(t *testing.T) {
	w := newWorld(t)
	w.query(`SELECT queengate.set_limit_override($1, '{"max_retained_bytes": 100}')`, w.acme)
	w.storage, w.queues = 85, deadLetters(7)
	w.groups = `[{"name":"g","queue":"q","lagMessages":4058,"lagSeconds":400}]`
	w.pass(1, w.gateway())
	wantRows(t, w.query(`SELECT f ->> 'kind' FROM queengate.current_findings, jsonb_array_elements(findings) f
		ORDER BY f -> 'rank', f -> 'size' DESC`), "dead_letters", "lagging_group", "limit")
}

func TestFailingWebhooksOnOneHostHaveDifferentFindings(t *testing.T) {
	w := newWorld(t)
	w.hook(w.acme).respond(500)
	w.hook(w.acme).respond(500)
	w.pass(1, w.gateway())
	wantRows(t, w.query(`SELECT count(DISTINCT f ->> 'text')::text FROM queengate.current_findings, jsonb_array_elements(findings) f`), "2")
}

func TestFailingWebhookIsAFindingUntilADeliverySucceeds(t *testing.T) {
	w := newWorld(t)
	m := w.gateway()
	failing, other := w.listen(w.acme, "{key.expiring}"), w.listen(w.acme, findingEvents)
	failing.respond(500)
	w.pass(4, m)
	subject := "The webhook " + failing.id.String()[:8]
	other.take(summaries, "finding.opened "+subject+" to hooks.invalid is failing, so its events are not delivered")

	w.query(`SELECT queengate.record_webhook_attempt(NULL, id, leased_until, '{"status": 200}', 'delivered', NULL)
		FROM queengate.webhooks WHERE id = $1`, failing.id)
	w.pass(4, m)
	other.take("type", "finding.resolved")

	for _, change := range []string{"'https://new.invalid', NULL, NULL", "NULL, NULL, false"} {
		failing.respond(500)
		w.query("SELECT queengate.update_webhook($1, "+change+")", failing.id)
		w.pass(1, m)
		w.wantCurrent()
	}
}

func TestFullStorageEndsOnlyWhenPushesResume(t *testing.T) {
	w := newWorld(t)
	h, m := w.listen(w.acme, findingEvents), w.gateway()
	w.query(`SELECT queengate.set_limit_override($1, '{"max_retained_bytes": 100}')`, w.acme)
	const event = "type, data->>'severity'"
	w.storage = 97
	w.pass(5, m)
	h.take(event, "finding.opened warning")
	w.storage = 100
	w.pass(5, m)
	h.take(event, "finding.opened critical")
	w.storage = 97
	w.pass(5, m)
	h.take(event)
	w.storage = 90
	w.pass(5, m)
	h.take(summaries, "finding.resolved The storage quota no longer refuses pushes")
}

func TestFullStorageEndsWhenARaisedQuotaHasRoom(t *testing.T) {
	w := newWorld(t)
	h, m := w.listen(w.acme, findingEvents), w.gateway()
	setQuota := func(bytes int) {
		w.query(`SELECT queengate.set_limit_override($1, jsonb_build_object('max_retained_bytes', $2::int))`, w.acme, bytes)
		w.pass(5, m)
	}
	w.storage = 105
	setQuota(100)
	h.take("type, data->>'severity'", "finding.opened critical", "finding.opened warning")
	setQuota(105)
	w.storage = 100
	w.pass(5, m)
	h.take(summaries)
	setQuota(106)
	h.take(summaries, "finding.resolved The storage quota no longer refuses pushes")
}
