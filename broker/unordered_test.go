package broker

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/queengate/queengate/broker/janitor"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// unordered makes the queue q unordered, with more options.
func (w *world) unordered(options ...string) {
	w.t.Helper()
	w.do("POST", "/api/v1/configure", `{"queue":"q","namespace":"n","options":{`+strings.Join(append(options, `"unordered":true`), ",")+`}}`).want(w.t, 200)
}

// job pops one message, waiting for it.
func (w *world) job(query string) message {
	w.t.Helper()
	got := w.pop("q?wait=true&timeout=30000&batch=100" + query).Messages
	if len(got) != 1 {
		w.t.Fatalf("popped %+v, want one message", got)
	}
	return got[0]
}

func (w *world) sql(statement string) {
	w.t.Helper()
	if _, err := w.pool.Exec(w.t.Context(), statement); err != nil {
		w.t.Fatal(err)
	}
}

// makeSpansDue ends all leases and waits of unordered queues, as if their time had passed.
func (w *world) makeSpansDue() {
	w.t.Helper()
	w.sql(`UPDATE queen.log_spans SET due = now(); UPDATE queen.log_consumers SET next_expiry = now(), next_retry = now() WHERE unfinished > 0`)
	w.b.park.Reset()
}

type jobCounts struct{ Pending, Processing int }

func (w *world) jobCounts() jobCounts {
	w.t.Helper()
	return decode[jobCounts](w.t, w.do("GET", "/api/v1/resources/queues/q/depth", "").want(w.t, 200))
}

// work runs workers on the brokers in turn until handle has returned true total times. A job for which it returns false
// stays leased and its worker stops.
func work(t testing.TB, brokers []*world, path string, workers, total int, handle func(message) bool) {
	t.Helper()
	var finished atomic.Int64
	var all sync.WaitGroup
	deadline := time.Now().Add(2 * testkit.Patience)
	for i := range workers {
		w := brokers[i%len(brokers)]
		all.Go(func() {
			for finished.Load() < int64(total) && time.Now().Before(deadline) {
				got, _ := w.popBilled(path + "&wait=true&timeout=1500&batch=100")
				for _, m := range got {
					if !handle(m) {
						return
					}
					w.mustSucceed("/api/v1/ack", ackJSON(m, `"status":"completed"`))
					finished.Add(1)
				}
			}
		})
	}
	if all.Wait(); finished.Load() != int64(total) {
		t.Fatalf("%d jobs finished, want %d", finished.Load(), total)
	}
}

func TestSlowJobsDelayNoOthers(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for name, path := range map[string]string{"queue": "/queue/q?", "partition": "/queue/q/partition/p?", "namespace": "?namespace=n"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b := pair(t)
			a.unordered()
			a.pushNumbered("p", 400)
			var seen sync.Map
			work(t, []*world{a, b}, path, 16, 392, func(m message) bool {
				if _, twice := seen.LoadOrStore(m.TransactionID, true); twice {
					t.Errorf("%s is delivered twice", m.TransactionID)
				}
				return m.Offset%50 != 0
			})
			if got := a.jobCounts(); got != (jobCounts{8, 8}) {
				t.Errorf("depth %+v, want the 8 slow jobs", got)
			}
			if got := a.do("GET", "/api/v1/consumer-groups/"+wire.QueueModeGroup, ""); !strings.Contains(got.body, `"leaseActive":true,"leases":8`) {
				t.Errorf("the group: %s", got.body)
			}
		})
	}
}

func TestAPushWakesAWaiterForEachJob(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.unordered(`"dedupWindowSeconds":0`)
	got := make(chan message)
	for range 12 {
		go func() { got <- w.job("") }()
	}
	testkit.Eventually(t, testkit.Patience, "all are parked", func() bool { return w.b.park.Waiting() == 12 })
	offsets := map[int64]bool{}
	for _, n := range []int{5, 1, 6} { // the later pushes find jobs running
		w.pushNumbered("p", n)
		for range n {
			offsets[(<-got).Offset] = true
		}
	}
	if len(offsets) != 12 {
		t.Errorf("offsets %v", offsets)
	}
}

func TestAFailedJobWaitsAloneAndEndsAsOneDeadLetter(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	w.unordered(`"retryLimit":1`)
	w.pushNumbered("p", 1001)
	bad := w.job("")
	w.mustSucceed("/api/v1/ack", ackJSON(bad, `"status":"failed","delayMs":60000,"error":"boom"`))
	work(t, []*world{w}, "/queue/q?", 8, 1000, func(m message) bool { return m.TransactionID != bad.TransactionID })

	if got := w.jobCounts(); got != (jobCounts{1, 0}) {
		t.Errorf("depth %+v, want one waiting job", got)
	}
	for path, want := range map[string]string{
		"/consumer-groups":                           `"totalLag":1,`,
		"/resources/queues/q":                        `"pending":1,`,
		"/messages?queue=q&status=pending":           `"transactionId":"p0"`,
		"/messages?queue=q&status=completed&limit=1": `"transactionId":"p1000"`,
		"/messages/" + bad.PartitionID + "/p0":       `"lastError":"boom"`,
		"/messages/" + bad.PartitionID + "/p7":       `"status":"completed"`,
		"/messages/search?queue=q&q=p999":            `"status":"completed"`,
	} {
		if a := w.do("GET", "/api/v1"+path, "").want(t, 200); !strings.Contains(a.body, want) || strings.Contains(a.body, `"p500"`) {
			t.Errorf("%s lacks %s: %.500s", path, want, a.body)
		}
	}

	w.makeSpansDue()
	again, billed := w.popBilled("/queue/q")
	if len(again) != 1 || again[0].ID != bad.ID || again[0].DeliveryAttempt != 2 || billed != 0 {
		t.Fatalf("the retry: %+v, %d billed", again, billed)
	}
	w.ack("failed", "", again...)
	if dead := w.deadLetterIDs(); !slices.Equal(dead, []string{"p0"}) || w.jobCounts() != (jobCounts{}) {
		t.Errorf("dead letters %v, depth %+v", dead, w.jobCounts())
	}

	w.unordered(`"maxBatch":2000`)
	if other := w.pop("q?consumerGroup=audit&subscriptionMode=all&batch=2000").Messages; len(other) != 1001 || other[0].DeliveryAttempt != 1 {
		t.Errorf("a second group gets %d messages", len(other))
	}
}

func TestARetryOrAnExpiryWakesAPollOnAnotherBroker(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pair(t)
	a.unordered()
	a.pushNumbered("p", 1)
	m := a.job("")
	got := make(chan message)
	go func() { got <- b.job("&leaseSeconds=1") }()
	testkit.Eventually(t, testkit.Patience, "parked", func() bool { return b.b.park.Waiting() == 1 })
	a.mustSucceed("/api/v1/ack", ackJSON(m, `"status":"retry","delayMs":200`))
	if second, third := <-got, a.job(""); second.DeliveryAttempt != 2 || third.DeliveryAttempt != 3 {
		t.Errorf("deliveries %+v and %+v", second, third)
	}
}

func TestOnlyTheJobOfAKilledWorkerReturns(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, func(c *Config) { c.Janitor = janitor.Config{Interval: janitor.MinInterval} })
	w.unordered(`"retentionEnabled":true,"completedRetentionSeconds":1`)
	for _, id := range []string{"done", "killed", "done later"} {
		w.one("q", id)
	}
	first, _, third := w.job(""), w.job(""), w.job("")
	w.ack("completed", "", first)
	w.ack("completed", "", third)
	testkit.Eventually(t, testkit.Patience, "retention removes the first job", func() bool {
		var start int
		return w.pool.QueryRow(t.Context(), "SELECT max(log_start) FROM queen.log_partitions").Scan(&start) == nil && start > 0
	})
	w.makeSpansDue()
	if m := w.job(""); m.TransactionID != "killed" || m.DeliveryAttempt != 2 || len(w.pop("q").Messages) > 0 {
		t.Errorf("returned: %+v", m)
	}
}

func TestMaxLeasesLimitsEachPartition(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pair(t)
	a.unordered(`"maxLeases":3`)
	a.pushNumbered("x", 60)
	a.pushNumbered("y", 60)
	var held []message
	for range 6 {
		held = append(held, a.job(""))
	}
	if got := b.pop("q").Messages; len(got) > 0 {
		t.Fatalf("a seventh lease: %+v", got)
	}
	woken := make(chan message)
	go func() { woken <- b.job("") }()
	testkit.Eventually(t, testkit.Patience, "parked", func() bool { return b.b.park.Waiting() == 1 })
	a.ack("completed", "", held[0])
	for _, m := range append(held[1:], <-woken) {
		a.ack("completed", "", m)
	}
	work(t, []*world{a, b}, "/queue/q?", 12, 113, func(message) bool {
		var most int
		err := a.pool.QueryRow(t.Context(), "SELECT count(*) FROM queen.log_spans GROUP BY partition_id ORDER BY 1 DESC LIMIT 1").Scan(&most)
		if err != nil || most > 3 {
			t.Errorf("%d leases on a partition, %v", most, err)
		}
		return true
	})
}

func TestTransactionsExtensionsAndNextOnAnUnorderedQueue(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pair(t)
	a.unordered()
	a.pushNumbered("p", 7)
	var m []message
	for range 6 {
		m = append(m, a.job(""))
	}
	for _, w := range []*world{a, b} {
		if got := w.do("POST", "/api/v1/lease/"+m[0].LeaseID+"/extend", `{"seconds":3600}`).want(t, 200); !strings.Contains(got.body, `"renewed":1`) {
			t.Errorf("extension: %s", got.body)
		}
	}
	const push = `{"type":"push","items":[{"queue":"out","payload":1}]}`
	named := func(m message) string { return ackJSON(m, `"type":"ack"`) }
	a.mustSucceed("/api/v1/transaction", `{"operations":[`+named(m[1])+`,`+named(m[2])+`,`+push+`]}`)

	// Queen's SDKs name the leases only in requiredLeases.
	required := func(leases ...string) string {
		bare := func(m message) string { m.LeaseID = ""; return named(m) }
		return fmt.Sprintf(`{"operations":[%s,%s,%s],"requiredLeases":["%s"]}`, bare(m[3]), bare(m[4]), push, strings.Join(leases, `","`))
	}
	for _, leases := range [][]string{{m[3].LeaseID}, {m[3].LeaseID, m[4].LeaseID, m[1].LeaseID}} {
		if got := b.do("POST", "/api/v1/transaction", required(leases...)); !strings.Contains(got.body, `"success":false`) {
			t.Errorf("with a lease too few or an ended one: %s", got.body)
		}
	}
	b.mustSucceed("/api/v1/transaction", required(m[3].LeaseID, m[4].LeaseID, m[0].LeaseID))

	next := decode[popped](t, a.do("POST", "/api/v1/ack?next=true&queue=q", ackJSON(m[5], `"status":"completed"`)).want(t, 200))
	if len(next.Messages) != 1 || next.Messages[0].Offset != 6 || a.jobCounts() != (jobCounts{2, 2}) || len(a.pop("out?batch=9").Messages) != 2 {
		t.Errorf("next: %+v, depth %+v", next, a.jobCounts())
	}
}

func TestARunningOrWaitingJobCanBeDeadLetteredByHand(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.unordered(`"maxBatch":3`)
	w.pushNumbered("p", 5)
	got := w.pop("q?batch=3").Messages
	file := func(id, body string) answer {
		return w.do("POST", "/api/v1/messages/"+got[0].PartitionID+"/"+id+"/dlq", body)
	}
	file("p1", `{}`).want(t, 400)
	file("p4", `{}`).want(t, 400)
	file("p1", `{"force":true}`).want(t, 200)
	file("p1", `{}`).want(t, 400)
	file("p3", `{}`).want(t, 200)
	var rest []string
	for range 3 {
		rest = append(rest, w.job("").TransactionID)
	}
	if dead := w.deadLetterIDs(); !slices.Equal(dead, []string{"p1", "p3"}) || !slices.Equal(rest, []string{"p0", "p4", "p2"}) {
		t.Errorf("dead letters %v, delivered %v", dead, rest)
	}
}

func TestAutoAckAndDelayOnAnUnorderedQueue(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.unordered(`"delayedProcessing":3600`)
	w.pushNumbered("p", 2)
	if got := w.pop("q").Messages; len(got) > 0 {
		t.Fatalf("before its time: %+v", got)
	}
	w.sql("UPDATE queen.log_segments SET created_at = created_at - interval '3599.5 s'")
	w.b.park.Reset()
	if m := w.job("&autoAck=true"); m.LeaseID != "" || w.jobCounts() != (jobCounts{1, 0}) {
		t.Errorf("%+v leaves %+v", m, w.jobCounts())
	}
}

func TestWhatCannotWorkOnAnUnorderedQueueIsRefused(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	refused := func(status int, cause, method, path, body string) {
		t.Helper()
		if a := w.do(method, path, body).want(t, status); !strings.Contains(a.body, cause) {
			t.Errorf("%s %s: %s", path, body, a.body)
		}
	}
	configure := func(status int, cause, queue, options string) {
		t.Helper()
		refused(status, cause, "POST", "/api/v1/configure", fmt.Sprintf(`{"queue":%q,"mode":"replace","options":{%s}}`, queue, options))
	}
	configure(400, "need unordered", "q", `"maxLeases":2`)
	configure(200, `"unordered":true,"maxBatch":1,"maxLeases":2`, "q", `"unordered":true,"maxLeases":2`)
	configure(200, `"unordered":true,"maxBatch":1,"maxLeases":2`, "q", `"retryLimit":9`)
	configure(409, "cannot be turned off", "q", `"unordered":false`)
	configure(400, "minPopWaitTime", "q", `"minPopWaitTime":10`)
	refused(400, "unordered", "GET", "/api/v1/pop/queue/q?consumerGroup=g&conflation=true", "")
	refused(400, "unordered", "POST", "/streams/v1/queries", `{"name":"s","source_queue":"q","config_hash":"h"}`)

	w.do("GET", "/api/v1/pop/queue/latest?consumerGroup=g&conflation=true", "").want(t, 200)
	configure(409, "conflation", "latest", `"unordered":true`)
	w.do("POST", "/streams/v1/queries", `{"name":"s","source_queue":"source","config_hash":"h"}`).want(t, 200)
	configure(409, "streams", "source", `"unordered":true`)
}

// After an empty claim, a pop tries several partitions at once, in the order of their creation.
func TestAPopPassesOverJobsThatAnotherBrokerHasFinished(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, query := range []string{"q?batch=9&partitions=4", "q?batch=9&partitions=4&autoAck=true"} {
		pool := pgtest.Reused(t)
		w := serveWith(t, pool, Deps{Store: store.New(pool), Mesh: noPeers{}}, nil)
		other := serveWith(t, pool, Deps{Store: store.New(pool), Mesh: noPeers{}}, nil)
		w.unordered()
		for _, partition := range []string{"a", "b", "c"} {
			w.pushNumbered(partition, 1)
			w.ack("completed", wire.QueueModeGroup, w.job(""))
		}
		for _, partition := range []string{"a", "c", "b"} {
			w.pushNumbered(partition, 2) // the first is a duplicate
		}
		for _, partition := range []string{"a", "b"} {
			other.wantOnly(other.pop("q/partition/"+partition+"?autoAck=true"), partition+"1")
		}
		w.wantOnly(w.pop(query), "c1")
	}
}
