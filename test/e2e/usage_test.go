package e2e

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/quota/meter"
	"github.com/queengate/queengate/wire"
)

// avoidMonthEnd waits for the next month if it is about to begin. Monthly reports and quotas would start anew during the test.
func avoidMonthEnd() {
	_, _, end := meter.MonthOf(time.Now(), nil)
	if left := time.Until(end); left < 2*time.Minute {
		time.Sleep(left)
	}
}

// usageTotals is a client's own ledger.
type usageTotals struct{ requests, refusals, stored, delivered, quota, bytesIn, bytesOut int64 }

func sumUsage(rows []wire.UsageRow) (u usageTotals) {
	for _, r := range rows {
		u = usageTotals{
			u.requests + r.Requests, u.refusals + r.Refusals, u.stored + r.Stored, u.delivered + r.Delivered,
			u.quota + r.QuotaMessages, u.bytesIn + r.BytesIn, u.bytesOut + r.BytesOut,
		}
	}
	return u
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Three limiters with their journals run on a simulated clock, across the end of the month in a zone with a 45-minute offset.
func TestUsageAtTheEndOfAMonth(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), shared(t).newCluster(t, "")
	c.exec(t, "SELECT queengate.set_tenant_time_zone(tenant_id, 'Asia/Kathmandu') FROM queengate.clusters WHERE id = $1", c.id)
	log, store := slog.New(slog.DiscardHandler), meter.NewStore(c.db)
	cache := plans.NewCache(log, c.db, 0)
	noError(t, cache.Load(ctx))
	free := cache.Snapshot().ClusterByID(uuid.MustParse(c.id))
	limited := *free
	limited.Limits.MonthlyMessages = new(int64(1000))
	month, begin, end := meter.MonthOf(time.Now(), free.Limits.Zone.Location())

	for range 3 {
		now := end.Add(-time.Second)
		limiter := quota.NewLimiter(log, quota.WithMonthStore(store), quota.WithClock(func() time.Time { return now }))
		journal, err := meter.OpenJournal(log, store, t.TempDir(), limiter.Name(), prometheus.NewRegistry())
		noError(t, err)
		push := func(plan *plans.Cluster, messages int, takes time.Duration) {
			noError(t, limiter.EnsureLoaded(ctx, plan))
			admission, _, refusal := limiter.Admit(plan, &quota.Request{Cost: wire.CostMessages, Messages: messages}, now)
			if now = now.Add(takes); refusal != nil {
				t.Fatal(refusal)
			}
			journal.Add(new(limiter.SettleUsage(admission, quota.Outcome{Stored: true}, now)))
			noError(t, journal.Flush(ctx))
			noError(t, limiter.SaveMonths(ctx))
		}
		push(free, 1, 0)
		push(&limited, 10, 2*time.Second) // admitted in one month and stored in the next
		push(&limited, 100, 0)
	}

	for group, first := range map[string]time.Time{"minute": end.Add(-time.Minute), "hour": end.Add(-time.Hour), "day": end.AddDate(0, 0, -1), "month": begin} {
		report := func(from, to int) adminReply {
			return c.asOperator(t).get(fmt.Sprintf("/usage?cluster=%s&group=%s&from=%s&to=%s",
				c.slug, group, end.AddDate(0, 0, from).Format(time.DateOnly), end.AddDate(0, 0, to).Format(time.DateOnly)))
		}
		report(-1, 0).has(`{"items":[{"start":%q,"quota_messages":33}]}`, first.Format(time.RFC3339))
		report(0, 1).has(`{"items":[{"start":%q,"quota_messages":300}]}`, end.Format(time.RFC3339))
	}
	for month, want := range map[meter.Month]int64{month: 11, month + 1: 100} {
		counted, err := store.Load(ctx, free.ID, month)
		if noError(t, err); !slices.Equal(slices.Collect(maps.Values(counted)), []int64{want, want, want}) {
			t.Errorf("quota of %s: got %v, want %d from each gateway", month, counted, want)
		}
	}
}

func TestARaisedMonthlyQuotaWarnsAgain(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	avoidMonthEnd()
	c := shared(t).newCluster(t, "")
	for _, allowance := range []int{10, 20} {
		c.override(t, fmt.Sprintf(`{"monthly_msgs_quota":%d}`, allowance))
		c.settle(t)
		c.push(t, items("q", "p", fmt.Sprint(allowance), 10))
		testkit.Eventually(t, time.Minute, "three warnings", func() (warned bool) {
			noError(t, c.db.QueryRow(t.Context(), "SELECT count(*) = 3 FROM queengate.usage_warnings WHERE cluster_id = $1 AND allowance = $2", c.id, allowance).Scan(&warned))
			return warned
		})
	}
}

func TestUsageReports(t *testing.T) {
	t.Parallel()
	avoidMonthEnd()
	c := shared(t).newCluster(t, `{"monthly_msgs_quota":100}`)
	op, report := c.asOperator(t), "/usage?group=month&cluster="+c.slug
	const formula = `=1+1;@SUM(A1),"x"`
	created := op.want(201, "POST /clusters/"+c.slug+"/keys", m{"name": formula, "scopes": []string{"produce", "consume"}})
	app := op.with(key(created.text("key")))
	app.want(201, "POST /api/v1/push", items("q", "p", "a", 4))
	app.want(200, "GET /api/v1/pop/queue/q?batch=2&wait=true", nil)
	app.want(200, "POST /api/v1/transaction", `{"operations":[{"type":"push","items":[{"queue":"q","payload":1}]}]}`)
	app.want(201, "POST /api/v1/ephemeral/push", `{"queue":"e","messages":[{"payload":1},{"payload":2}]}`)
	app.want(200, "POST "+timersPath, []m{timerIn(time.Hour, "q", "a")})
	app.want(403, "POST /api/v1/push", items("q", "p", "b", 100))
	testkit.Eventually(t, time.Minute, "storage to be sampled", func() bool {
		rows := decode[wire.List[wire.UsageRow]](t, op.get(report).body).Items
		return len(rows) == 1 && rows[0].RetainedBytes > 0 && rows[0].Refusals > 0
	})
	op.get(report + "&by=op&key=" + created.text("public_id")).has(`{"items":[
		{"op":"delivery","requests":1,"messages_delivered":2,"messages_stored":0,"quota_messages":0},
		{"op":"ephemeral","requests":1,"messages_stored":2,"quota_messages":0},
		{"op":"push","requests":1,"refusals":1,"messages_stored":4,"quota_messages":4},
		{"op":"timers","requests":1,"messages_stored":1,"quota_messages":1},
		{"op":"txn","requests":1,"messages_stored":1,"quota_messages":1}]}`)

	lines, err := csv.NewReader(bytes.NewReader(op.with(header("Accept", "text/csv")).get(report + "&by=key&op=push").body)).ReadAll()
	if noError(t, err); len(lines) != 2 || lines[1][4] != `'=1+1;'@SUM(A1),"x"` || lines[1][slices.Index(lines[0], "messages_stored")] != "4" {
		t.Errorf("CSV: %q", lines)
	}
	for query, field := range map[string]string{
		"by=queue": "by", "op=pop": "op", "from=yesterday": "from", "from=2030-01-01&to=2030-01-01": "to", "format=csv&limit=1": "format", "after=x": "after",
	} {
		op.want(400, "GET "+report+"&"+query, nil).has(`{"field":%q}`, field)
	}
	op.want(404, "GET /usage?cluster=misspelt", nil)

	// Six messages in at most two hours; without more history that is the rate.
	forecast := decode[wire.UsageForecast](t, op.get("/clusters/"+c.slug+"/usage/forecast").body)
	_, _, end := meter.MonthOf(time.Now(), nil)
	if hours := int64(time.Until(end).Hours()); forecast.Used != 6 || forecast.Forecast < 6+3*hours || forecast.Forecast > 18+6*hours ||
		(forecast.ExhaustedAt != nil) != (forecast.Forecast > *forecast.Allowance) {
		t.Errorf("forecast with %d hours left: %+v", hours, forecast)
	}

	const metrics = "GET /api/console/metrics"
	text := string(op.with(key(c.read)).want(200, metrics, nil).body)
	problems, err := promlint.New(strings.NewReader(text)).Lint()
	stored := fmt.Sprintf("queengate_cluster_messages_stored_total{cluster=%q,key=%q,op=\"push\"} 4\n", c.slug, created.text("public_id"))
	if noError(t, err); len(problems) > 0 || !strings.Contains(text, stored) || strings.Count(text, "{cluster=") != strings.Count(text, c.slug) {
		t.Errorf("metrics: %v\n%s", problems, text)
	}
	op.with(key(c.produce)).want(403, metrics, nil)
	op.with(key(c.read), header(wire.HeaderActCluster, c.proc.Credentials.Cluster)).want(403, metrics, nil)
	op.with(key(c.read), host(c.proc.Credentials.ClusterHost)).want(403, metrics, nil)
	elsewhere := op.want(201, "POST /clusters/"+c.slug+"/keys", `{"name":"k","scopes":["read"],"allowed_cidrs":["192.0.2.0/24"]}`)
	op.with(key(elsewhere.text("key"))).want(403, metrics, nil)
	local := op.want(201, "POST /clusters/"+c.slug+"/keys", `{"name":"l","scopes":["read"],"allowed_cidrs":["127.0.0.0/8"]}`)
	op.with(key(local.text("key"))).want(200, metrics, nil)
	op.with(key(local.text("key")), header("X-Forwarded-For", "192.0.2.1")).want(403, metrics, nil)
}
