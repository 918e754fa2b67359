package broker

import (
	"fmt"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// TestAcksOfMessagesWithPurgedHashes acknowledges a batch whose lease is not cached, and whose first message has no hash any more.
func TestAcksOfMessagesWithPurgedHashes(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	for kind, options := range map[string]string{"ordered": `{}`, "unordered": `{"unordered":true,"maxBatch":2}`} {
		for _, route := range []string{"ack", "ack-without-lease", "transaction"} {
			for _, status := range []string{"completed", "failed", "dlq"} {
				queue := fmt.Sprintf("%s-%s-%s", kind, route, status)
				w.do("POST", "/api/v1/configure", fmt.Sprintf(`{"queue":%q,"options":%s}`, queue, options)).want(t, 200)
				w.one(queue, "old")
				w.one(queue, "new")
				w.sql(`UPDATE queen.log_partitions SET txns_start = 1; DELETE FROM queen.log_txns WHERE base_offset = 0`)
				got := w.pop(queue + "?batch=2").Messages
				if len(got) != 2 {
					t.Fatalf("%s: popped %+v", queue, got)
				}
				w.b.leases.Clear()

				if route == "transaction" {
					r := w.transact([]string{got[0].LeaseID}, ackOp(got[0], status, ""), ackOp(got[1], "completed", ""))
					if !r.Success || r.Results[0].DLQ != (status == "dlq") {
						t.Errorf("%s: %+v", queue, r)
					}
				} else {
					if route == "ack-without-lease" {
						got[0].LeaseID, got[1].LeaseID = "", ""
					}
					body := fmt.Sprintf(`{"acknowledgments":[%s,%s]}`, ackJSON(got[0], `"status":"`+status+`"`), ackJSON(got[1], `"status":"completed"`))
					r := decode[[]acked](t, w.do("POST", "/api/v1/ack/batch", body).want(t, 200))
					if !r[0].Success || !r[1].Success || r[0].DLQ != (status == "dlq") {
						t.Errorf("%s: %+v", queue, r)
					}
				}
				next := w.pop(queue + "?batch=1").Messages
				if again := len(next) == 1 && next[0].TransactionID == "old"; again != (status == "failed") {
					t.Errorf("%s: the old message is redelivered: %t", queue, again)
				}
			}
		}
	}
}

func TestACompletionDoesNotPassAFailureThatWasNotFound(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.configure(`{"queue":"q","options":{"unordered":true,"maxBatch":2}}`)
	w.one("q", "old")
	w.one("q", "new")
	got := w.pop("q?batch=2").Messages
	// An unreadable segment yields no ids, like one beyond the search's size limit.
	w.sql(`UPDATE queen.log_partitions SET txns_start = 1; DELETE FROM queen.log_txns WHERE base_offset = 0;
		UPDATE queen.log_segments SET blob = 'x' WHERE base_offset = 0`)
	got[0].LeaseID, got[1].LeaseID = "", ""
	body := fmt.Sprintf(`{"acknowledgments":[%s,%s]}`, ackJSON(got[0], `"status":"failed"`), ackJSON(got[1], `"status":"completed"`))
	if r := decode[[]acked](t, w.do("POST", "/api/v1/ack/batch", body).want(t, 200)); r[0].Success || r[1].Success {
		t.Errorf("%+v", r)
	}
}
