package broker

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/stats"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// minute ends the minute under way and writes it.
func (w *world) minute() {
	w.t.Helper()
	if n := w.b.history.Flush(context.Background(), time.Now()); n > 0 {
		w.t.Fatalf("%d minutes could not be written", n)
	}
}

func (w *world) rows(table string) (n int) {
	w.t.Helper()
	if err := w.pool.QueryRow(w.t.Context(), "SELECT count(*) FROM queen."+table).Scan(&n); err != nil {
		w.t.Fatal(err)
	}
	return n
}

// work pushes five messages, one of them twice, pops four and acknowledges two of them as done and one as failed.
func (w *world) work(queue string) {
	w.t.Helper()
	for i := range 5 {
		w.one(queue, fmt.Sprintf("t%d", i))
	}
	w.one(queue, "t0")
	got := w.pop(queue + "?batch=4")
	if len(got.Messages) != 4 {
		w.t.Fatalf("popped %d messages", len(got.Messages))
	}
	w.ack("completed", "", got.Messages[1])
	w.ack("failed", "", got.Messages[2])
	w.do("POST", "/api/v1/configure", `{"queue":"empty"}`).want(w.t, 200)
	w.do("GET", "/api/v1/pop/queue/empty", "").want(w.t, 204)
	w.do("GET", "/api/v1/pop/queue/absent", "").want(w.t, 204) // leaves no trace
}

func TestThroughputCountsEveryCompletedMessage(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	w.do("POST", "/api/v1/configure", `{"queue":"dropped","options":{"retryLimit":0,"deadLetterQueue":false,"dlqAfterMaxRetries":false}}`).want(t, 200)
	for queue, status := range map[string]string{"last": "completed", "dead": "dlq", "dropped": "failed"} {
		w.many(queue, "p", 100)
		messages := w.pop(queue + "?batch=100").Messages
		w.ack("completed", "", messages[98])
		w.ack(status, "", messages[99])
	}
	w.many("auto", "p", 100)
	w.pop("auto?batch=100&autoAck=true")
	w.minute()
	type row struct {
		QueueName                          string
		PopMessages, AckSuccess, AckFailed int
	}
	got := fetchJSON[struct{ Series []row }](w, "/analytics/queue-ops").Series
	slices.SortFunc(got, func(a, b row) int { return strings.Compare(a.QueueName, b.QueueName) })
	if want := []row{{"auto", 100, 100, 0}, {"dead", 100, 99, 1}, {"dropped", 100, 99, 1}, {"last", 100, 100, 0}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestHistoryRecordsEachMinute(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.work("orders")
	w.minute()
	ops := decode[struct {
		BucketMinutes int
		Series        []struct {
			stats.OpsRow
			Bucket time.Time `json:"bucket"`
		}
		Queues []string
	}](t, w.do("GET", "/api/v1/analytics/queue-ops?queue=orders", "").want(t, 200))
	if len(ops.Series) != 1 || ops.BucketMinutes != 1 || len(ops.Queues) != 1 {
		t.Fatalf("%+v", ops)
	}
	r := ops.Series[0]
	if r.PushRequests != 6 || r.PushMessages != 5 || r.PopMessages != 4 || r.AckRequests != 2 || r.AckSuccess != 2 || r.AckFailed != 1 {
		t.Errorf("%+v", r)
	}
	if r.FailedPerSecond <= 0 || r.CompletedPerSecond <= r.FailedPerSecond || r.AckPerSecond <= r.CompletedPerSecond {
		t.Errorf("rates of two completions and a failure: %+v", r)
	}
	if r.PartitionsCreated != 1 || r.PartitionCount != 1 || r.PartitionsDeleted != nil || r.PushPerSecond <= 0 || r.PushPerSecond > 5 {
		t.Errorf("%+v", r)
	}
	lag := decode[[]struct {
		QueueName string
		PopCount  int
		AvgLagMs  float64
		MaxLagMs  float64
	}](t, w.do("GET", "/api/v1/analytics/queue-lag", "").want(t, 200))
	if len(lag) != 1 || lag[0].QueueName != "orders" || lag[0].PopCount != 4 || lag[0].MaxLagMs < lag[0].AvgLagMs || lag[0].MaxLagMs > 60_000 {
		t.Errorf("lag %+v", lag)
	}
	load := decode[struct {
		Queues []stats.LoadRow
		Totals struct{ PushMessages int }
	}](t, w.do("GET", "/api/v1/analytics/workload?limit=5", "").want(t, 200))
	if len(load.Queues) != 2 || load.Queues[0].Queue != "orders" || load.Queues[0].PushMessages != 5 || load.Totals.PushMessages != 5 || load.Queues[0].Tenant != nil {
		t.Errorf("workload %+v", load)
	}
	type point struct{ Messages, PopMessages, AckMessages, CompletedMessages, FailedMessages int }
	points := decode[struct {
		DataPoints []point
		Interval   string
	}](t, w.do("GET", "/api/v1/status/analytics?interval=day", "").want(t, 200))
	if !slices.Equal(points.DataPoints, []point{{5, 4, 3, 2, 1}}) || points.Interval != "day" {
		t.Errorf("analytics %+v", points)
	}
	totals, err := w.b.db.CellTotals(t.Context())
	if err != nil || totals.PushMessages != 5 || totals.AckFailed != 1 || totals.PopEmpty != 1 {
		t.Errorf("totals %+v %v", totals, err)
	}
}

func TestIdleQueuesWriteNothing(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	for i := range 20 {
		w.one(fmt.Sprintf("q%d", i), "a")
		w.pop(fmt.Sprintf("q%d?autoAck=true", i))
	}
	w.minute()
	before := w.rows("queue_metrics")
	if before != 20 {
		t.Fatalf("%d rows", before)
	}
	poll := w.dialPoll("q3?wait=true&timeout=90000")
	testkit.Eventually(w.t, testkit.Patience, "parked", func() bool { return w.b.park.Waiting() == 1 })
	w.minute() // the gauge has changed
	w.minute() // and has not
	if got := w.rows("queue_metrics"); got != before+1 {
		t.Errorf("%d rows, want one more than %d: the number of waiting polls", got, before)
	}
	if err := poll.Close(); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(w.t, testkit.Patience, "all 41 requests have ended", func() bool { return w.b.park.Waiting() == 0 && w.b.metrics.work.Requests.Load() == 41 })
	w.minute() // the gauge is back at 0
	if got := w.rows("queue_metrics"); got != before+2 {
		t.Errorf("%d rows, want two more than %d", got, before)
	}
	process := w.rows("broker_metrics")
	w.minute() // nothing at all
	if got := w.rows("queue_metrics"); got != before+2 || w.rows("broker_metrics") != process {
		t.Errorf("an idle minute wrote: %d rows, process %d", got, w.rows("broker_metrics"))
	}
	parked := decode[struct {
		Series []struct {
			QueueName, Hostname, WorkerID string
			ParkedCount                   int
		}
		Replicas []struct{ ParkedCount int }
	}](t, w.do("GET", "/api/v1/analytics/queue-parked-replicas?queue=q3&to="+soon(), "").want(t, 200))
	if len(parked.Series) != 2 || parked.Series[0].ParkedCount != 1 || parked.Series[1].ParkedCount != 0 || parked.Series[0].Hostname == "" {
		t.Errorf("%+v", parked)
	}
	if len(parked.Replicas) != 1 || parked.Replicas[0].ParkedCount != 0 {
		t.Errorf("%+v", parked.Replicas)
	}
}

// soon is a time behind the buckets of minutes that the tests end early.
func soon() string {
	return url.QueryEscape(time.Now().Add(10 * time.Minute).UTC().Format(time.RFC3339))
}

// repeatedWrites writes every minute three times, as retries after lost acknowledgements would.
type repeatedWrites struct{ Store }

func (s repeatedWrites) WriteMinute(ctx context.Context, b store.Broker, m *store.Minute) (err error) {
	for range 3 {
		err = errors.Join(err, s.Store.WriteMinute(ctx, b, m))
	}
	return err
}

func TestAMinuteOfUnknownOutcomeIsWrittenOnce(t *testing.T) {
	t.Parallel()
	pool := pgtest.Reused(t)
	w := serveFrom(t, pool, repeatedWrites{store.New(pool)}, nil)
	w.one("q", "a")
	w.minute()
	totals, err := w.b.db.CellTotals(t.Context())
	if err != nil || totals.PushMessages != 1 || totals.PushRequests != 1 {
		t.Errorf("%+v %v", totals, err)
	}
	if n := w.rows("queue_metrics"); n != 1 {
		t.Errorf("%d rows", n)
	}
}

func TestTenantsDoNotSeeEachOthersHistory(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.b.history.Add(uuid.New(), "orders", store.Activity{PushMessages: 7})
	w.minute()
	for _, path := range []string{"/api/v1/analytics/queue-ops", "/api/v1/analytics/workload", "/api/v1/analytics/queue-lag"} {
		if a := w.do("GET", path, "").want(t, 200); len(a.body) > 200 {
			t.Errorf("%s: %s", path, a.body)
		}
	}
	cell := decode[struct{ Queues []stats.LoadRow }](t, w.do("GET", "/api/v1/analytics/worker-metrics", "").want(t, 200))
	if len(cell.Queues) != 1 || cell.Queues[0].Tenant == nil || cell.Queues[0].PushMessages != 7 {
		t.Errorf("the operator sees %+v", cell)
	}
}

func TestOldHistoryIsPurged(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	old := store.Minute{Bucket: time.Now().Add(-48 * time.Hour).Truncate(time.Minute), Queues: []store.QueueMinute{{Tenant: DefaultTenant, Queue: "q", Parked: -1}}}
	if err := w.b.db.WriteMinute(t.Context(), store.Broker{ID: uuid.New(), Hostname: "old", Started: old.Bucket}, &old); err != nil {
		t.Fatal(err)
	}
	w.one("q", "a")
	w.minute()
	removed, err := w.b.db.PurgeHistory(t.Context(), 24*time.Hour)
	if err != nil || removed != 2 || w.rows("queue_metrics") != 1 || w.rows("brokers") != 2 {
		t.Errorf("removed %d, %v; %d rows left", removed, err, w.rows("queue_metrics"))
	}
	if removed, err = w.b.db.PurgeHistory(t.Context(), 24*time.Hour); err != nil || removed != 0 {
		t.Errorf("then %d, %v", removed, err)
	}
}

func TestTheLastMinuteIsWrittenAtTheStop(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.one("q", "a")
	w.stop()
	if n := w.rows("queue_metrics"); n != 1 {
		t.Errorf("%d rows", n)
	}
}
