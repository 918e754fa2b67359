package broker

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

const failForAnHour = `"status":"failed","error":"boom","delayMs":3600000`

// act calls a route below the jobs of the queue q, and requires a status and a part of the response.
func (w *world) act(action, body string, status int, want string) {
	w.t.Helper()
	if a := w.do("POST", "/api/v1/queues/q/jobs/"+action, body); a.status != status || !strings.Contains(a.body, want) {
		w.t.Fatalf("%s %s: got %d %s, want %d with %s", action, body, a.status, a.body, status, want)
	}
}

func TestRetryNowWakesAPollOnAnotherBroker(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pair(t)
	for _, id := range []string{"ordered", "unordered"} {
		if id == "unordered" {
			a.unordered()
		}
		a.one("q", id)
		job, ref := b.job(""), `{"transactionId":"`+id+`"}`
		a.act("retry", ref, 200, `"retried":false`)
		for _, c := range [][3]string{{"retry", ref, `"retried":true`}, {"retry-all", "", `{"retried":1,"nextCursor":null}`}} {
			b.mustSucceed("/api/v1/ack", ackJSON(job, failForAnHour))
			poll := b.parks("q?batch=1")
			a.act(c[0], c[1], 200, c[2])
			job = only(t, b.receive("the retried job", poll))
		}
		b.wantInResponse("/messages/"+job.PartitionID+"/"+id, `"deliveries":3,"failures":2`)
		b.mustSucceed("/api/v1/ack", ackJSON(job, `"status":"completed"`))
		a.act("retry", ref, 409, "already finished")
	}
}

func TestCancelAJobInEachState(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.unordered(`"maxLeases":1`)
	w.pushNumbered("Default", 6)
	w.sql(`UPDATE queen.log_partitions SET txns_start = last_offset + 1; DELETE FROM queen.log_txns`) // as after the deduplication window
	w.act("cancel", `{"offset":4}`, 404, "no consumer group has polled")
	w.act("cancel", `{"transactionId":"Default4","consumerGroup":"__QUEUE_MODE__"}`, 200, `{"previousState":"waiting","offset":4}`)
	w.act("cancel", `{"offset":4}`, 200, `"cancelled"`)
	w.mustSucceed("/api/v1/ack", ackJSON(w.job(""), failForAnHour))
	w.act("cancel", `{"offset":0}`, 200, `"retrying"`)

	running := w.job("")
	poll := w.parks("q?batch=1")
	w.act("cancel", `{"offset":1}`, 200, `"running"`)
	next := only(t, w.receive("the job that maxLeases held back", poll))
	if r := w.ack("failed", wire.QueueModeGroup, running)[0]; r.Success {
		t.Error("the cancelled job's worker can still fail it")
	}
	if got := w.jobCounts(); got != (jobCounts{3, 1}) {
		t.Errorf("depth %+v, want 3 pending and 1 processing", got)
	}
	w.mustSucceed("/api/v1/ack", ackJSON(next, `"status":"completed"`))
	w.act("cancel", `{"offset":2}`, 409, "already finished")
	w.wantOnly(w.pop("q?autoAck=true&wait=true"), "Default3")
	w.wantOnly(w.pop("q?autoAck=true&wait=true"), "Default5")
	w.wantOnly(w.pop("q?consumerGroup=other&subscriptionMode=all&wait=true"), "Default0")
}

func TestCancelsRaceWithWorkers(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	const total = 90
	w := setup(t, nil)
	w.unordered(`"maxBatch":3`)
	w.pop("q") // the group now reads the queue, but has no cursor
	w.pushNumbered("Default", total)
	var all sync.WaitGroup
	var ended [5][]int64
	for i := range 3 {
		all.Go(func() {
			for w.jobCounts().Pending > 0 {
				for _, m := range w.pop("q?autoAck=true&batch=3").Messages {
					ended[i] = append(ended[i], m.Offset)
				}
			}
		})
	}
	for i := int64(3); i < 5; i++ {
		all.Go(func() {
			for at := i; at < total; at += i * 2 {
				a := w.do("POST", "/api/v1/queues/q/jobs/cancel", fmt.Sprintf(`{"offset":%d}`, at))
				if a.status != 409 && decode[wire.JobCancelled](t, a.want(t, 200)).PreviousState == "waiting" {
					ended[i] = append(ended[i], at)
				}
			}
		})
	}
	all.Wait()
	if got := slices.Sorted(slices.Values(slices.Concat(ended[:]...))); len(got) != total || len(slices.Compact(got)) != total {
		t.Errorf("each job must be either delivered or cancelled; delivered %v, cancelled %v", ended[:3], ended[3:])
	}
}

func TestJobActionsExplainRefusals(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.act("retry-all", "", 404, "queue does not exist")
	w.act("cancel", `{"offset":0}`, 404, "queue does not exist")
	w.one("q", "a")
	w.act("cancel", `{"offset":0}`, 409, "only jobs of unordered queues")
	w.unordered()
	w.job("&consumerGroup=g&subscriptionMode=all")
	w.sql(`INSERT INTO queen.kafka_subscriptions SELECT tenant_id, name, 'k', 1, NULL FROM queen.queues`)
	for _, action := range []string{"retry", "cancel"} {
		w.act(action, `{}`, 400, "exactly one of")
		w.act(action, `{"offset":0,"transactionId":"a"}`, 400, "exactly one of")
		w.act(action, `{"offset":0,"group":"g"}`, 400, "its keys are consumerGroup")
		w.act(action+"?consumerGroup=g", `{"offset":0}`, 400, "")
		w.act(action, `{"offset":0}`, 404, "read by: g, k)")
		w.act(action, `{"offset":0,"consumerGroup":"k"}`, 409, "Kafka")
		w.act(action, `{"offset":0,"consumerGroup":"g","partition":"p"}`, 404, "no such partition")
		w.act(action, `{"transactionId":"b","consumerGroup":"g"}`, 404, "no such job")
	}
	w.act("retry-all", "", 404, "set consumerGroup")
	for _, group := range []string{"a", "b", "c", "d"} {
		w.pop("q?consumerGroup=" + group)
	}
	w.act("retry-all", "", 404, "read by: a, b, c, d, g, ...)")
	w.act("retry-all", `{"consumerGroup":"g","partition":"A"}`, 404, "no such partition")
	w.act("retry-all", `{"consumerGroup":"g","offset":0}`, 400, "not known")
	w.act("retry-all", `{"consumerGroup":"g","cursor":"x"}`, 400, "invalid cursor")
}

func TestRetryAllContinuesFromItsCursor(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.unordered()
	w.pushNumbered("a:b", 1200) // more than one step
	w.mustSucceed("/api/v1/ack", ackJSON(w.job(""), failForAnHour))
	w.sql(`UPDATE queen.log_consumers SET handed_to = 1199, unfinished = 1200 WHERE unfinished = 1;
INSERT INTO queen.log_spans (partition_id, consumer_group, first_offset, last_offset, leased_from, due, deliveries)
SELECT partition_id, consumer_group, n, n, n, due, 1 FROM queen.log_spans, generate_series(1, 1199) n`)
	var total int64
	for cursor := new("100:a:b"); cursor != nil; {
		r := decode[wire.JobsRetried](t, w.do("POST", "/api/v1/queues/q/jobs/retry-all", `{"cursor":"`+*cursor+`"}`).want(t, 200))
		total, cursor = total+r.Retried, r.NextCursor
	}
	if first := w.job("").Offset; total != 1100 || first != 100 {
		t.Errorf("retried %d jobs from offset %d, want 1100 from 100", total, first)
	}
}
