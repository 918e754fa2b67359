//go:build system

package e2e

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

const quickChecks = "QUEENGATE_WEBHOOKS_CHECK_INTERVAL=200ms"

// awaitText repeats a GET until its response contains a text.
func (a adminClient) awaitText(path, text string) (r adminReply) {
	a.t.Helper()
	testkit.Eventually(a.t, testkit.Patience, text+" in "+path, func() bool {
		r = a.get(path)
		return strings.Contains(string(r.body), text)
	})
	return r
}

// allPages returns one field of a list, which it reads one item at a time.
func (a adminClient) allPages(path, field string) (values []string) {
	a.t.Helper()
	for page := a.get(path + "?limit=1"); ; page = a.get(path + "?limit=1&after=" + page.text("next")) {
		values = append(values, page.column(field)...)
		if page.text("next") == "" {
			return values
		}
	}
}

func TestOperatorSeesFindingsAndBacklogsOfAllClusters(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{Env: []string{quickChecks}})
	op := s.asOperator(t)
	failing, dead := s.newCluster(t, `{"max_retained_bytes":1000000}`), s.newCluster(t, `{}`)
	const cardNumber = "4111111111111111" // too long to occur in an id or a time
	failing.push(t, items(`a "queue"`, "p", "t", 2))
	for c, status := range map[*cluster]string{failing: "failed", dead: "dlq"} {
		c.push(t, items("orders", "p", "t", 5))
		job := c.pop(t, "orders", "consumerGroup=g&subscriptionMode=all&wait=true").Messages[0]
		ack := m{"transactionId": job.TransactionID, "partitionId": job.PartitionID, "leaseId": job.LeaseID}
		ack["status"], ack["error"] = status, "card "+cardNumber
		c.ack(t, []m{ack}, "g")
	}

	reader := op.scoped("usage")
	reader.awaitText("/findings", "failing_jobs")
	all := reader.awaitText("/findings", "dead_letters").has(`{"items":[
		{"cluster":%q,"kind":"failing_jobs","severity":"critical","queue":"orders","group":"g"},
		{"cluster":%q,"text":"1 dead letter to review in orders","link":"/dashboard/dead-letters?queue=orders&cluster=%[2]s"}]}`,
		failing.slug, dead.slug)
	if strings.Contains(string(all.body), cardNumber) {
		t.Errorf("a job's error is shown to the operator: %s", all.body)
	}
	if got := reader.allPages("/findings", "cluster"); !slices.Equal(got, []string{failing.slug, dead.slug}) {
		t.Errorf("the pages of findings list %q", got)
	}
	for _, filter := range []string{"cluster=" + dead.slug, "kind=dead_letters", "severity=warning"} {
		reader.get("/findings?"+filter).has(`{"items":[{"cluster":%q}]}`, dead.slug)
	}
	reader.want(404, "GET /findings?tenant=none", nil)
	reader.want(400, "GET /findings?kind=none", nil)

	// The monitor reads groups before queues, so the first reading with the dead letter can still lack its group.
	backlog := reader.awaitText("/backlogs?cluster="+dead.slug, "oldest_group")
	backlog.has(`{"items":[{"queue":"orders","pending":4,"dead_letters":1,"oldest_group":"g"}]}`)
	if got := reader.allPages("/backlogs", "pending"); !slices.Equal(got, []string{"5", "4", "2"}) {
		t.Errorf("the pages of backlogs list %q", got)
	}
	for _, sample := range []string{
		`queengate_group_pending_messages{cluster="CLUSTER",queue="orders",group="g"} 5`,
		`queengate_group_failing{cluster="CLUSTER",queue="orders",group="g"} 1`,
		`queengate_queue_pending_messages{cluster="CLUSTER",queue="a \"queue\""} 2`,
		`queengate_cluster_messages_stored_total{cluster="CLUSTER",op="push"} 7`,
		`queengate_cluster_month_messages{cluster="CLUSTER"} 7`,
		`queengate_cluster_retained_bytes{cluster="CLUSTER"} 49`,
		`queengate_cluster_retained_limit_bytes{cluster="CLUSTER"} 1000000`,
	} {
		sample = strings.Replace(sample, "CLUSTER", failing.slug, 1)
		reader.awaitText("/metrics", strings.Replace(sample, "} ", `,tenant="`+failing.slug+`"} `, 1)+"\n")
	}
	reader.awaitText("/metrics", `queengate_queue_dead_letters{cluster="`+dead.slug+`",queue="orders",tenant="`+dead.slug+`"} 1`)

	second := reader.with(op.secondGateway())
	second.get("/findings").has(`{"items":[{"cluster":%q},{"cluster":%q}]}`, failing.slug, dead.slug)
	for _, metric := range []string{"queengate_cluster_month_messages", "queengate_cluster_retained_bytes"} {
		own := regexp.MustCompile(metric + `\{cluster="` + failing.slug + `",.*\} \d+\n`).Find(reader.get("/metrics").body)
		if own == nil || !bytes.Contains(second.get("/metrics").body, own) {
			t.Errorf("the second gateway does not report %s as the first does: %q", metric, own)
		}
	}

	// The last query of a scrape fails. Neither that nor a response without a body may keep a place from later scrapes.
	_, err := s.db.Exec(t.Context(), "ALTER FUNCTION queengate.schedule_clock RENAME TO missing_clock")
	noError(t, err)
	for range 3 {
		reader.want(500, "GET /metrics", nil)
	}
	_, err = s.db.Exec(t.Context(), "ALTER FUNCTION queengate.missing_clock RENAME TO schedule_clock")
	noError(t, err)
	for range 3 {
		reader.want(200, "HEAD /metrics", nil)
	}

	tenant, _ := op.newTenant()
	_, admin := op.newMember(tenant, "admin")
	for _, path := range []string{"/findings", "/backlogs", "/metrics"} {
		admin.want(403, "GET "+path, nil)
		dead.asTenant(t).want(403, "GET "+path, nil)
		op.anonymous().want(401, "GET "+path, nil)
	}

	for _, c := range []*cluster{failing, dead} {
		c.asTenant(t).want(200, "DELETE /api/v1/resources/queues/orders", nil)
	}
	reader.awaitText("/findings", `"items":[]`)
}

func TestWebhookIsFailingUntilItsReceiverAcceptsAnEvent(t *testing.T) {
	t.Parallel()
	var status atomic.Int32
	status.Store(http.StatusInternalServerError)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(int(status.Load())) }))
	defer receiver.Close()
	op := start(t, stack.Options{Env: []string{quickChecks, "QUEENGATE_WEBHOOKS_NETWORKS=127.0.0.1/32"}}).asOperator(t)
	hook := "/clusters/demo/webhooks/" + op.want(201, "POST /clusters/demo/webhooks", m{"url": receiver.URL}).text("id")

	op.want(202, "POST "+hook+"/test", nil)
	op.awaitText(hook, "failing_since").has(`{"active":true,"last_error":"HTTP 500"}`)
	op.awaitText("/findings", "failing_webhook")

	status.Store(http.StatusOK)
	op.want(202, "POST "+hook+"/test", nil)
	op.awaitText("/findings", `"items":[]`)
	if r := op.get(hook); r.text("failing_since") != "" || r.text("last_error") != "" {
		t.Errorf("the webhook is still failing: %s", r.body)
	}
}

func TestRefusalCountsOutlastARestart(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	const effective = "/clusters/demo/effective"
	s.asOperator(t).want(200, "PATCH /clusters/demo", `{"overrides":{"max_batch_items":1}}`)
	app := key(s.proc.Credentials.APIKey)
	refuse := func() { s.asOperator(t).with(app).want(413, "POST /api/v1/push", items("q", "p", "t", 2)) }
	level := func() wire.LimitLevel { return limitLevel(s.asOperator(t).get(effective), "batch") }
	refuse()
	refuse()

	s.stack.Up.Stop(t)
	stack.StartServers(t, s.stack.Up)
	s.proc = s.stack.Up.Process
	if got := level(); got.Refused != 2 || got.LastRefusedAt == nil {
		t.Errorf("after the restart: %+v, want 2 refusals", got)
	}
	refuse()
	testkit.Eventually(t, testkit.Patience, "the third refusal", func() bool { return level().Refused == 3 })

	s.exec(t, "UPDATE queengate.refusal_counts SET requests = 100, last_at = now() - interval '25 hours'")
	if got := level().Refused; got != 1 {
		t.Errorf("got %d refusals, want only the one that this process has counted", got)
	}
	refuse()
	testkit.Eventually(t, testkit.Patience, "the saved count to restart", func() bool {
		var saved int
		noError(t, s.db.QueryRow(t.Context(), "SELECT sum(requests) FROM queengate.refusal_counts").Scan(&saved))
		return saved == 1
	})
}

// seedClusters adds 1,000 clusters. Each has 10 queues with a group, 5 findings, and a month of usage from 3 keys in 4 operations.
const seedClusters = `
	SELECT queengate.create_cluster(queengate.create_tenant('team-' || n), 'team-' || n, 'dev', 'local') FROM generate_series(1, 1000) n;
	SELECT queengate.save_cluster_reading(id,
		(SELECT jsonb_build_object('queues', jsonb_agg(jsonb_build_object('id', left(md5(n::text), 24), 'kind', 'dead_letters',
			'severity', 'warning', 'text', '7 dead letters to review in queue-' || n, 'page', 'dead-letters?queue=queue-' || n,
			'queue', 'queue-' || n, 'rank', 2, 'size', abs(hashtext(slug || n) % 1000)))) FROM generate_series(1, 5) n),
		(SELECT jsonb_build_object('queues', jsonb_agg(figures), 'groups', jsonb_agg(figures || '{"group": "workers", "retrying": 2}'))
			FROM generate_series(1, 10) n,
				jsonb_build_object('queue', 'queue-' || n, 'pending', abs(hashtext(slug || n) % 100000), 'oldest_seconds', 90) figures),
		1000000) FROM queengate.clusters;
	INSERT INTO queengate.usage
	SELECT id, period, date_trunc(period, now() AT TIME ZONE 'UTC') - back * ('1 ' || period)::interval, md5(k::text)::uuid, op,
		0, 1000, 1, 1000, 0, 1000, 1000, 100000, 100000, 0
	FROM queengate.clusters, generate_series(1, 3) k, unnest('{push,delivery,ack,read}'::text[]) op,
		unnest('{day,month}'::text[]) period, generate_series(0, 5) back;
	INSERT INTO queengate.usage_months SELECT id, date_trunc('month', now() AT TIME ZONE 'UTC'), 'g', 3000 FROM queengate.clusters;
	ANALYZE`

func BenchmarkOperatorViewsOf1000Clusters(b *testing.B) {
	s := start(b, stack.Options{Env: []string{"QUEENGATE_WEBHOOKS_CHECK_INTERVAL=1h"}}) // a check would replace the seeded figures
	if _, err := s.db.Exec(b.Context(), seedClusters); err != nil {
		b.Fatal(err)
	}
	op := &cluster{system: s, full: s.proc.Credentials.OperatorKey, client: http.DefaultClient}
	testkit.Eventually(b, testkit.Patience, "the gateway to load the clusters", func() bool {
		return bytes.Count(op.call(b, "GET", wire.AdminPrefix+"/metrics", nil).body, []byte("\nqueengate_cluster_month_messages")) > 1000
	})
	for _, view := range []string{"findings", "backlogs", "metrics"} {
		b.Run(view, func(b *testing.B) {
			for b.Loop() {
				r := op.call(b, "GET", wire.AdminPrefix+"/"+view, nil)
				if r.status != http.StatusOK || bytes.Count(r.body, []byte("team-")) < 100 {
					b.Fatalf("got %d %.200s", r.status, r.body)
				}
				b.ReportMetric(float64(len(r.body)), "bytes")
			}
		})
	}
}
