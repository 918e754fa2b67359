package broker

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/internal/testkit"
)

// claimLog records when the database leased each job, and counts the statements that claim.
type claimLog struct {
	mu         sync.Mutex
	leased     []time.Time
	statements int
}

type loggedClaims struct {
	Store
	log *claimLog
}

func (s loggedClaims) ClaimBundle(ctx context.Context, claims []store.Claim) ([][]store.Claimed, error) {
	all, err := s.Store.ClaimBundle(ctx, claims)
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	s.log.statements++
	for i, verdicts := range all {
		for _, v := range verdicts {
			if v.Status == store.ClaimTook {
				s.log.leased = append(s.log.leased, v.Expires.Add(-claims[i].Lease))
			}
		}
	}
	return all, err
}

func (l *claimLog) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.statements
}

func pairLoggingClaims(t testing.TB) (a, b *world, log *claimLog) {
	t.Helper()
	log = new(claimLog)
	a, b = pairWith(t, func(db *store.Store) Deps { return Deps{Store: loggedClaims{db, log}} })
	return a, b, log
}

// runTenASecond lets 30 workers on two brokers finish jobs at that limit, and checks every window. It returns the share of the
// rate that they used, and the claim statements per job.
func runTenASecond(t testing.TB, jobs int) (used, statements float64) {
	t.Helper()
	a, b, log := pairLoggingClaims(t)
	a.unordered(`"rateLimit":"10/s"`)
	a.pushNumbered("Default", jobs)
	work(t, []*world{a, b}, "/queue/q?", 30, jobs, func(message) bool { return true })
	slices.SortFunc(log.leased, time.Time.Compare)
	for i, at := range log.leased[10:] {
		if window := at.Sub(log.leased[i]); window < time.Second {
			t.Fatalf("deliveries %d to %d lie within %v", i, i+10, window)
		}
	}
	return float64(jobs-10) / 10 / log.leased[jobs-10].Sub(log.leased[0]).Seconds(), float64(log.count()) / float64(jobs)
}

func TestARateLimitHoldsAcrossBrokers(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	runTenASecond(t, 30)
}

func BenchmarkRateLimit(b *testing.B) {
	for b.Loop() {
		used, statements := runTenASecond(b, 310)
		b.ReportMetric(100*used, "%rate")
		b.ReportMetric(statements, "claims/job")
	}
}

func TestJobsWaitForARateLimitWithoutAttemptsOrClaims(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b, log := pairLoggingClaims(t)
	a.unordered(`"rateLimit":"3/h"`, `"maxBatch":2`)
	a.pushNumbered("Default", 5)
	first := a.pop("q?wait=true&batch=9").Messages
	a.mustSucceed("/api/v1/ack", ackJSON(first[1], `"status":"completed"`))
	a.mustSucceed("/api/v1/ack", ackJSON(b.job(""), `"status":"failed"`)) // the batch ends at the limit
	b.wantInResponse("/jobs?queue=q", `"waiting":2,"running":0,"retrying":1,"dead":0,"delayed":0},"jobs":[{`)
	// The TypeScript SDK of 0.5.0 would pair the jobs with the wrong payloads if this list came first.
	b.wantInResponse("/jobs?queue=q", `}],"waitingFor":[{"reason":"rateLimit","limit":"3/h","partitions":1,"until":"20`)

	a.pushNumbered("other", 1)
	a.wantOnly(a.pop("q?wait=true&autoAck=true"), "other0")
	a.wantOnly(a.pop("q/partition/Default?wait=true&batch=1&consumerGroup=g&subscriptionMode=all"), "Default0")

	poll, before := b.parks("q?batch=1"), log.count()
	if got := a.pop("q?wait=true&timeout=1200").Messages; len(got) > 0 || log.count() > before+4 {
		t.Errorf("while waiting: %d claims, and the jobs %+v", log.count()-before, got)
	}
	a.unordered(`"retryLimit":5`)
	a.wantInResponse("/resources/queues/q", `"rateLimit":"3/h"`)
	a.unordered(`"rateLimit":"4/h"`)
	if m := only(t, b.receive("the job that the higher limit allows", poll)); m.TransactionID != "Default2" || m.DeliveryAttempt != 2 {
		t.Errorf("got %+v, want the second attempt of Default2", m)
	}
	poll = b.parks("q?batch=1")
	a.unordered(`"rateLimit":null`, `"maxLeases":2`)
	if m := only(t, b.receive("a job without the limit", poll)); m.DeliveryAttempt != 1 {
		t.Errorf("waiting has used an attempt: %+v", m)
	}
	b.wantInResponse("/jobs?queue=q", `"waitingFor":[{"reason":"maxLeases","limit":"2","partitions":1,"until":null}]`)
}

func TestInvalidRateLimitsAreRefused(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	configure := func(options string) answer {
		return w.do("POST", "/api/v1/configure", `{"queue":"q","options":{`+options+`}}`)
	}
	if a := configure(`"rateLimit":"1/s"`); a.status != 400 || !strings.Contains(a.body, "needs unordered") {
		t.Errorf("on an ordered queue: %d %s", a.status, a.body)
	}
	for _, limit := range []string{`10`, `"10"`, `"0/s"`, `"1000000/s"`, `"1/us"`, `"1/0s"`, `"1/25h"`, `"1/2d"`, `"1.5/s"`, `"1/M"`, `{"max":1}`} {
		if a := configure(`"unordered":true,"rateLimit":` + limit); a.status != 400 || !strings.Contains(a.body, "10/s") {
			t.Errorf("%s: %d %s", limit, a.status, a.body)
		}
	}
	for i, limit := range []string{"999999/s", "99/86400s", "99/1440m", "99/24h", "99/d", "99/86399999ms", "1,000/hour", "1/ms"} {
		configure(`"unordered":true,"rateLimit":"`+limit+`"`).want(t, 200)
		w.one("q", fmt.Sprint(i))
		w.job("")
	}
}

func TestThrottledPartitionsDoNotHideAFreeOne(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	const partitions = 24
	pool, log := setup(t, nil).pool, new(claimLog)
	start := func() *world { return serveWith(t, pool, Deps{Store: loggedClaims{store.New(pool), log}}, nil) }
	w := start()
	pushToAll := func() {
		items := make([]string, partitions)
		for i := range items {
			items[i] = fmt.Sprintf(`{"queue":"q","partition":"p%d","payload":1}`, i)
		}
		w.push(`{"items":[` + strings.Join(items, ",") + `]}`)
	}
	wantFree := func(partition string) {
		t.Helper()
		pushToAll()
		w.pushNumbered(partition, 1)
		before := log.count()
		w.wantOnly(w.pop("q?wait=true&batch=1&autoAck=true"), partition+"0")
		if n := log.count() - before; n > 3 {
			t.Errorf("%s: %d claims", partition, n)
		}
	}
	w.unordered(`"rateLimit":"1/h"`)
	pushToAll()
	pushToAll()
	for range partitions {
		only(t, w.pop("q?wait=true&batch=1&autoAck=true"))
	}
	for range partitions { // a partition with more jobs stays ready until one claim finds none
		if got := w.pop("q?wait=false").Messages; len(got) > 0 {
			t.Fatalf("beyond the limit: %+v", got)
		}
	}
	if err := cellWide(w.b.probeLeases)(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantFree("running")
	w.stop()
	w = start()
	wantFree("restarted")
	wantFree("loaded")

	poll := w.parks("q?batch=1")
	w.unordered(`"rateLimit":"2/h"`)
	only(t, w.receive("a job that the higher limit allows", poll))
}

func TestARestartedBrokerWakesWhenTheRateLimitRenews(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	w.unordered(`"rateLimit":"1/2s"`)
	w.pushNumbered("Default", 2)
	w.job("")
	w.stop()
	w = serve(t, w.pool, nil)
	w.wantOnly(w.pop("q?wait=true"), "Default1")
}

func TestAPeriodInMillisecondsPacesDeliveries(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b, log := pairLoggingClaims(t)
	a.unordered(`"rateLimit":"1 / 0.1 seconds"`)
	a.wantInResponse("/resources/queues/q/depth", `"rateLimit":"1/100ms","ratePerSecond":10`)
	a.pushNumbered("Default", 6)
	work(t, []*world{a, b}, "/queue/q?", 6, 6, func(message) bool { return true })
	slices.SortFunc(log.leased, time.Time.Compare)
	for i, at := range log.leased[1:] {
		if gap := at.Sub(log.leased[i]); gap < 100*time.Millisecond {
			t.Errorf("delivery %d follows after %v", i+1, gap)
		}
	}
	for batch, want := range []bool{false, false, true} {
		got := a.do("POST", "/api/v1/configure", fmt.Sprintf(`{"queue":"q","mode":"merge","options":{"maxBatch":%d}}`, batch)).want(t, 200)
		if strings.Contains(got.body, "set maxBatch to 1") != want {
			t.Errorf("maxBatch %d: %s", batch, got.body)
		}
	}
}

func TestARateLimitExplainsOnlyTheLagOfPartitionsAtTheLimit(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.unordered(`"rateLimit":"2/h"`)
	w.pushNumbered("a", 5)
	w.pushNumbered("b", 5)
	w.sql(`UPDATE queen.log_partitions SET oldest_live_at = now() - interval '1 hour'`)
	for i, partition := range []string{"a", "a", "b", "b"} {
		only(t, w.pop("q/partition/"+partition+"?wait=true"))
		found, err := findings.OfQueues(w.b.readOwnRoute)
		if lags := slices.ContainsFunc(found.Findings, func(f findings.Finding) bool { return f.Kind == findings.Lagging }); err != nil || lags != (i < 3) {
			t.Errorf("after %d deliveries: %+v, %v", i+1, found.Findings, err)
		}
	}
	w.wantInResponse("/resources/queues/q/depth", `"waitingFor":[{"reason":"rateLimit","limit":"2/h","partitions":2,"until":"20`)
	w.wantInResponse("/metrics", `queengate_group_throttled_messages{queue="q",group="__QUEUE_MODE__"} 6`)
}
