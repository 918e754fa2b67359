package broker

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

const holdForAnHour = `"status":"retry","delayMs":3600000,"holdPartition":true`

func TestAHoldStopsOnePartitionForOneGroupUntilRetryAll(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b, log := pairLoggingClaims(t)
	a.unordered()
	a.pushNumbered("Default", 4)
	refused, shorter, running := a.job(""), a.job(""), a.job("")
	b.mustSucceed("/api/v1/ack", ackJSON(refused, holdForAnHour)) // b knows no offsets
	a.mustSucceed("/api/v1/ack", ackJSON(shorter, `"status":"failed","delayMs":1,"holdPartition":true`))
	a.mustSucceed("/api/v1/ack?next=true&queue=q", ackJSON(running, `"status":"completed"`))
	a.wantInResponse("/jobs?queue=q", `"running":0`)
	a.wantInResponse("/resources/queues/q/depth", `"waitingFor":[{"reason":"hold","limit":"","partitions":1,"until":"20`)
	a.wantInResponse("/consumer-groups", `"blockedPartitions":0,"retrying":2`)
	a.wantInResponse("/consumer-groups", `"throttled":3,"rateLimitedSeconds":0`)

	a.wantOnly(a.pop("q?wait=true&consumerGroup=g&subscriptionMode=all"), "Default0")
	a.pushNumbered("other", 1)
	a.wantOnly(a.pop("q?wait=true&autoAck=true"), "other0")

	// The hold outlasts its job, so Retry all finds no delay to end.
	a.do("POST", "/api/v1/queues/q/jobs/cancel", `{"offset":0,"consumerGroup":"__QUEUE_MODE__"}`).want(t, 200)
	poll, before := b.parks("q?batch=1"), log.count()
	if got := a.pop("q?wait=true&timeout=1200").Messages; len(got) > 0 || log.count() > before+4 {
		t.Errorf("during the hold: %d claims, and the jobs %+v", log.count()-before, got)
	}
	a.do("POST", "/api/v1/queues/q/jobs/retry-all", `{"consumerGroup":"__QUEUE_MODE__"}`).want(t, 200)
	a.wantOnly(b.receive("a job after Retry all", poll), "Default1")
}

func TestAHoldEndsAfterItsDelay(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	w.unordered()
	w.pushNumbered("Default", 2)
	for _, restart := range []bool{false, true} {
		m, began := w.job(""), time.Now()
		w.do("POST", "/api/v1/transaction", `{"operations":[`+ackJSON(m, `"type":"ack","status":"retry","delayMs":700,"holdPartition":true`)+`]}`).want(t, 200)
		if restart {
			w.stop()
			w = serve(t, w.pool, nil)
		}
		if m = w.job(""); time.Since(began) < 700*time.Millisecond {
			t.Fatalf("got %+v after %v", m, time.Since(began))
		}
		w.mustSucceed("/api/v1/ack", ackJSON(m, `"status":"retry"`))
	}
}

func TestARefusedAckHoldsNothing(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.unordered()
	w.pushNumbered("Default", 2)
	m := w.job("")
	for _, members := range []string{`"status":"retry","holdPartition":true`, `"delayMs":5,"holdPartition":true`, `"status":"retry","delayMs":5,"holdPartition":"yes"`} {
		w.do("POST", "/api/v1/ack", ackJSON(m, members)).want(t, 400)
	}
	w.mustSucceed("/api/v1/ack", ackJSON(m, `"status":"completed"`))
	w.do("POST", "/api/v1/ack", ackJSON(m, holdForAnHour)).want(t, 200)
	w.job("")
}
