package broker

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// pushNumbered pushes n messages to a partition of q, with the ids partition0, partition1 and so on.
func (w *world) pushNumbered(partition string, n int) {
	w.t.Helper()
	items := make([]string, n)
	for i := range items {
		items[i] = fmt.Sprintf(`{"queue":"q","partition":%q,"transactionId":"%s%d","payload":%d}`, partition, partition, i, i)
	}
	w.push(`{"items":[` + strings.Join(items, ",") + `]}`)
}

// popBilled pops from a path below /api/v1/pop and also returns the number of deliveries that a gateway would bill.
func (w *world) popBilled(path string) ([]message, int) {
	w.t.Helper()
	a := w.do("GET", "/api/v1/pop"+path, "")
	if a.status == 204 {
		return nil, 0
	}
	billed, _ := strconv.Atoi(a.want(w.t, 200).header.Get(wire.HeaderDelivered))
	return decode[popped](w.t, a).Messages, billed
}

// ackJSON is an ack of m with more members.
func ackJSON(m message, members string) string {
	return fmt.Sprintf(`{"transactionId":%q,"partitionId":%q,"leaseId":%q,%s}`, m.TransactionID, m.PartitionID, m.LeaseID, members)
}

func (w *world) mustSucceed(path, body string) {
	w.t.Helper()
	if a := w.do("POST", path, body).want(w.t, 200); !strings.Contains(a.body, `"success":true`) || strings.Contains(a.body, `"success":false`) {
		w.t.Fatalf("%s: %s", path, a.body)
	}
}

// expireLeases lets every lease expire, as if its worker had crashed long ago.
func (w *world) expireLeases() {
	w.t.Helper()
	if _, err := w.pool.Exec(w.t.Context(), "UPDATE queen.log_consumers SET lease_expires_at = now() WHERE lease_expires_at > now()"); err != nil {
		w.t.Fatal(err)
	}
	w.b.park.Reset()
}

func (w *world) deadLetterIDs() (ids []string) {
	w.t.Helper()
	if err := w.pool.QueryRow(w.t.Context(), "SELECT array_agg(transaction_id ORDER BY transaction_id) FROM queen.log_dlq WHERE payload IS NOT NULL").Scan(&ids); err != nil {
		w.t.Fatal(err)
	}
	return ids
}

func TestEachMessageHasItsOwnRetriesAndAttemptsAndIsBilledOnce(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.do("POST", "/api/v1/configure", `{"queue":"q","namespace":"n","options":{"retryLimit":1}}`).want(t, 200)
	w.pushNumbered("a", 100)
	paths := []string{"/queue/q?batch=1", "/queue/q?batch=100", "/queue/q/partition/a?batch=3", "?namespace=n&batch=17", "/queue/q?batch=40&partitions=4"}
	deliveries, failed, billed := map[string]int{}, map[string]bool{}, 0
	for round := 0; ; round++ {
		got, n := w.popBilled(paths[round%len(paths)])
		if len(got) == 0 {
			break
		}
		billed += n
		for _, m := range got {
			if deliveries[m.TransactionID]++; m.DeliveryAttempt != deliveries[m.TransactionID] {
				t.Fatalf("delivery %d of %s says attempt %d", deliveries[m.TransactionID], m.TransactionID, m.DeliveryAttempt)
			}
		}
		var acks []string
		for _, m := range got {
			if n, _ := strconv.Atoi(string(m.Data)); n%5 == 0 && !failed[m.TransactionID] {
				failed[m.TransactionID] = true
				acks = append(acks, ackJSON(m, `"status":"failed"`))
				break
			}
			acks = append(acks, ackJSON(m, `"status":"completed"`))
		}
		w.mustSucceed("/api/v1/ack/batch", `{"acknowledgments":[`+strings.Join(acks, ",")+`]}`)
	}
	if dead := w.deadLetterIDs(); len(deliveries) != 100 || len(failed) != 20 || billed != 100 || dead != nil {
		t.Errorf("%d delivered, %d failed, %d billed, dead letters %v", len(deliveries), len(failed), billed, dead)
	}
}

func TestADelayedRetryWakesAPollWhenItIsDue(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	const delay, members = 400 * time.Millisecond, `"status":"failed","delayMs":400`
	a, b := pair(t)
	a.do("POST", "/api/v1/configure", `{"queue":"backoff","options":{"retryBackoffMs":400}}`).want(t, 200)
	for queue, nack := range map[string]func(m message){
		"single":  func(m message) { a.mustSucceed("/api/v1/ack", ackJSON(m, members)) },
		"backoff": func(m message) { a.mustSucceed("/api/v1/ack", ackJSON(m, `"status":"failed"`)) },
		"batch": func(m message) {
			a.mustSucceed("/api/v1/ack/batch", `{"acknowledgments":[`+ackJSON(m, `"status":"retry","delayMs":400`)+`]}`)
		},
		"transaction": func(m message) {
			a.mustSucceed("/api/v1/transaction", `{"operations":[`+ackJSON(m, `"type":"ack",`+members)+`]}`)
		},
		"cycle": func(m message) {
			query := decode[struct {
				ID string `json:"query_id"`
			}](t, a.do("POST", "/streams/v1/queries", `{"name":"s","source_queue":"cycle","config_hash":"h"}`).want(t, 200))
			a.mustSucceed("/streams/v1/cycle", fmt.Sprintf(`{"query_id":%q,"partition_id":%q,"ack":%s}`, query.ID, m.PartitionID, ackJSON(m, members)))
		},
	} {
		a.one(queue, "m")
		m := only(t, a.pop(queue))
		for _, w := range []*world{a, b} { // the broker that took the ack, then the other
			got, attempt, begin := w.parks(queue+"?batch=1"), m.DeliveryAttempt, time.Now()
			nack(m)
			m = only(t, w.receive(queue, got))
			if waited := time.Since(begin); waited < delay || m.DeliveryAttempt != attempt+1 {
				t.Errorf("%s: attempt %d after %s", queue, m.DeliveryAttempt, waited)
			}
		}
	}
}

func TestOnlyThePartitionOfOneGroupWaitsForARetry(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	const waiting = 2 * maxEmptyClaims
	w.do("POST", "/api/v1/configure", `{"queue":"q","namespace":"n"}`).want(t, 200)
	w.pushNumbered("Default", 1)
	for i := 1; i < waiting; i++ {
		w.pushNumbered(fmt.Sprint("p", i), 1)
	}
	for _, m := range w.pop("q?partitions=100").Messages {
		w.mustSucceed("/api/v1/ack", ackJSON(m, `"status":"failed","delayMs":86400000`))
	}
	w.one("q", "behind")
	w.pushNumbered("free", 1)
	if m := only(t, w.pop("q")); m.Partition != "free" {
		t.Errorf("got %s", m.TransactionID)
	}
	if got := w.pop("q?partitions=100&consumerGroup=other&subscriptionMode=all"); len(got.Messages) != waiting+2 {
		t.Errorf("another group got %v", txns(got))
	}
	detail := w.do("GET", "/api/v1/consumer-groups/"+wire.QueueModeGroup, "").want(t, 200).body
	if n := strings.Count(detail, `"retryAt":"`); n != waiting {
		t.Errorf("%d partitions show a retry time, want %d: %s", n, waiting, detail)
	}
	restarted := serve(t, w.pool, nil)
	for _, path := range []string{"/queue/q", "/queue/q?autoAck=true&partitions=100", "/queue/q/partition/Default", "?namespace=n"} {
		for _, w := range []*world{w, restarted} {
			if got, _ := w.popBilled(path); got != nil {
				t.Errorf("%s: got %s during the wait", path, got[0].TransactionID)
			}
		}
	}
}

func TestMovingTheCursorEndsTheWaitOnEveryBroker(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool := pgtest.Reused(t)
	a, b := serve(t, pool, nil), serve(t, pool, nil)
	for name, c := range map[string]struct {
		move func(m message)
		want string
	}{
		"seek": {func(message) {
			a.mustSucceed("/api/v1/consumer-groups/seek/queues/seek/seek", `{"timestamp":"2000-01-01T00:00:00Z"}`)
		}, "first"},
		"delete": {func(message) { a.do("DELETE", "/api/v1/consumer-groups/delete", "").want(t, 200) }, "first"},
		"complete": {func(m message) {
			m.LeaseID = ""
			a.mustSucceed("/api/v1/ack", ackJSON(m, `"consumerGroup":"complete"`))
		}, "second"},
		"dlq": {func(m message) {
			a.mustSucceed("/api/v1/messages/"+m.PartitionID+"/first/dlq", `{"consumerGroup":"dlq"}`)
		}, "second"},
	} {
		path := name + "?batch=1&subscriptionMode=all&consumerGroup=" + name
		a.one(name, "first")
		a.one(name, "second")
		m := only(t, a.pop(path))
		a.mustSucceed("/api/v1/ack", ackJSON(m, `"status":"retry","delayMs":86400000,"consumerGroup":"`+name+`"`))
		got := b.parks(path)
		c.move(m)
		if m := only(t, b.receive(name, got)); m.TransactionID != c.want || m.DeliveryAttempt != 1 {
			t.Errorf("%s: got %s in attempt %d", name, m.TransactionID, m.DeliveryAttempt)
		}
	}
}

func TestMaxDeliveriesDeadLettersOnlyTheMessageThatCrashesItsWorker(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		path           string
		limit, crashes int
	}{
		{"/queue/q?batch=20&partitions=3", 1, 2}, // the first crash does not show which message caused it
		{"/queue/q?batch=1", 1, 1},
		{"/queue/q?batch=20&partitions=3", 2, 2},
		{"?namespace=n&batch=20&partitions=3", 4, 4},
	} {
		t.Run(fmt.Sprint(c.limit, " ", c.path), func(t *testing.T) {
			t.Parallel()
			w := setup(t, nil)
			w.do("POST", "/api/v1/configure", fmt.Sprintf(`{"queue":"q","namespace":"n","options":{"maxDeliveries":%d}}`, c.limit)).want(t, 200)
			for _, partition := range []string{"a", "b", "c"} {
				w.pushNumbered(partition, 4)
			}
			var crashes, completed, billed int
			for crashes <= c.crashes {
				got, n := w.popBilled(c.path)
				if len(got) == 0 {
					break
				}
				billed += n
				if slices.ContainsFunc(got, func(m message) bool { return m.TransactionID == "b2" }) {
					crashes++
					w.expireLeases()
					continue
				}
				w.ack("completed", "", got...)
				completed += len(got)
			}
			if dead := w.deadLetterIDs(); crashes != c.crashes || completed != 11 || billed != 12 || !slices.Equal(dead, []string{"b2"}) {
				t.Errorf("%d crashes, %d completed, %d billed, dead letters %v", crashes, completed, billed, dead)
			}
		})
	}
}

func TestOnlyExpiredLeasesCountTowardsMaxDeliveries(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.do("POST", "/api/v1/configure", `{"queue":"q","options":{"maxDeliveries":1}}`).want(t, 200)
	w.pushNumbered("a", 2)
	for _, status := range []string{"retry", "failed", "retry", "failed", "completed"} {
		got := w.pop("q").Messages
		if len(got) != 2 {
			t.Fatalf("%d messages before the %s ack, want 2", len(got), status)
		}
		w.ack(status, "", got...)
	}
}

func TestConflatingGroupCountsAttemptsPerMessage(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.do("POST", "/api/v1/configure", `{"queue":"q","options":{"retryLimit":1,"maxDeliveries":2}}`).want(t, 200)
	const path = "q?consumerGroup=g&subscriptionMode=all&conflation=true"
	next := func(id string, attempt int) message {
		t.Helper()
		m := only(t, w.pop(path))
		if m.TransactionID != id || m.DeliveryAttempt != attempt {
			t.Fatalf("got %s in attempt %d, want %s in attempt %d", m.TransactionID, m.DeliveryAttempt, id, attempt)
		}
		return m
	}
	w.one("q", "old")
	w.ack("failed", "g", next("old", 1))
	next("old", 2)
	w.expireLeases()
	w.one("q", "new")
	w.ack("failed", "g", next("new", 1))
	for attempt := 2; attempt <= 3; attempt++ {
		next("new", attempt)
		w.expireLeases()
	}
	if got, dead := w.pop(path), w.deadLetterIDs(); len(got.Messages) != 0 || !slices.Equal(dead, []string{"new"}) {
		t.Errorf("got %v, dead letters %v", txns(got), dead)
	}
}

func TestAMissingKeyIsNeitherAnAttemptNorACrash(t *testing.T) {
	t.Parallel()
	w := setup(t, with(testKey(t, 1)))
	w.do("POST", "/api/v1/configure", `{"queue":"q","options":{"maxDeliveries":1,"encryptionEnabled":true}}`).want(t, 200)
	w.encrypt("open", false)
	w.one("q", "m")
	keyless := serve(t, w.pool, nil)
	keyless.do("GET", "/api/v1/pop/queue/q?leaseSeconds=1", "").refused(t, wire.EncryptionKeyMissing)
	if m := only(t, w.pop("q?wait=true&timeout=25000")); m.DeliveryAttempt != 1 {
		t.Errorf("attempt %d, want 1", m.DeliveryAttempt)
	}
	a := keyless.do("POST", "/api/v1/push", `{"items":[{"queue":"q","payload":1},{"queue":"open","payload":2}]}`).want(t, 201)
	if items := decode[[]struct{ Code wire.Code }](t, a); items[0].Code != wire.EncryptionKeyMissing || items[1].Code != "" {
		t.Errorf("codes of a partly failed push: %s", a.body)
	}
}

func TestRefusalsHaveACode(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.pushNumbered("a", 2)
	got := w.pop("q").Messages
	w.ack("completed", "", got[0])
	m, other := got[1], uuid.NewString()
	check := func(path, body string, code wire.Code, text string) {
		t.Helper()
		if a := w.do("POST", path, body).want(t, 200); !strings.Contains(a.body, `"code":"`+string(code)+`"`) || !strings.Contains(a.body, text) {
			t.Errorf("%s: want %s and %q, got %s", path, code, text, a.body)
		}
	}
	for code, c := range map[wire.Code]struct {
		m           message
		group, text string
	}{
		wire.InvalidLease:      {message{TransactionID: "a1", PartitionID: m.PartitionID, LeaseID: other}, "", store.AckStaleLease},
		wire.PartitionNotFound: {message{TransactionID: "a1", PartitionID: other}, "", store.AckNotOwned},
		wire.AckUnresolvable:   {message{TransactionID: "x", PartitionID: m.PartitionID}, "", store.AckUnresolvable},
		wire.AlreadyCommitted:  {got[0], "", store.AckPassed},
		wire.ConsumerNotFound:  {m, "g", store.AckNoConsumer},
	} {
		ack := ackJSON(c.m, fmt.Sprintf(`"type":"ack","status":"failed","consumerGroup":%q`, c.group))
		check("/api/v1/ack", ack, code, c.text)
		check("/api/v1/transaction", `{"operations":[`+ack+`]}`, code, c.text)
	}
	check("/api/v1/ack", `{"transactionId":"a1"}`, wire.InvalidRequest, "partitionId is missing")
	check("/api/v1/lease/"+other+"/extend", "", wire.InvalidLease, `"success":false`)

	a := w.do("POST", "/api/v1/ack", ackJSON(m, `"status":"failed","delayMs":86400001`)).want(t, 400)
	if !strings.Contains(a.body, "delayMs must be 0…86400000") {
		t.Errorf("a delay over a day: %s", a.body)
	}
	if a := w.do("POST", "/api/v1/ack", ackJSON(m, `"status":"completed"`)); strings.Contains(a.body, "code") {
		t.Errorf("a successful ack has a code: %s", a.body)
	}
}

func TestAMessageReportsItsFailuresAndItsLastAttempt(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, kind := range []string{`"unordered":false`, `"unordered":true,"maxBatch":9`} {
		w := setup(t, nil)
		w.do("POST", "/api/v1/configure", `{"queue":"q","options":{"retryLimit":2,`+kind+`}}`).want(t, 200)
		w.pushNumbered("Default", 3)
		failures := 0
		for _, status := range []string{"retry", "retry", "failed", "retry", "failed", "failed"} {
			var got []message
			for len(got) == 0 || got[0].Offset > 0 { // an unordered queue delivers the other two separately
				got = w.pop("q?wait=true&batch=9").Messages
				for _, m := range got {
					if m.Offset > 0 && (m.Failures != 0 || m.LastAttempt) {
						t.Errorf("%s: a message behind the failing one: %+v", kind, m)
					}
				}
			}
			m := got[0]
			result := w.do("POST", "/api/v1/ack", ackJSON(m, `"status":"`+status+`"`)).want(t, 200).body
			if m.Failures != failures || m.LastAttempt != (failures == 2) || m.LastAttempt != strings.Contains(result, `"dlq":true`) {
				t.Fatalf("%s: after %d failures: %+v, then %s", kind, failures, m, result)
			}
			if status == "failed" {
				failures++
			}
		}
		w.do("POST", "/api/v1/configure", `{"queue":"once","options":{"retryLimit":0,`+kind+`}}`).want(t, 200)
		poll := w.parks("once?batch=1")
		w.one("once", "a")
		if m := only(t, w.receive("the only attempt", poll)); m.Failures != 0 || !m.LastAttempt {
			t.Errorf("%s: without retries: %+v", kind, m)
		}
	}
}
