package broker

import (
	"fmt"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestAParkedPollGetsASuspectWhenItsTurnComes(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, options := range []string{`{}`, `{"unordered":true}`} {
		t.Run(options, func(t *testing.T) {
			t.Parallel()
			a := setup(t, nil)
			a.do("POST", "/api/v1/configure", `{"queue":"q","options":`+options+`}`).want(t, 200)
			a.pushNumbered("a", 1)
			a.pushNumbered("b", 1)
			const path = "q?batch=1&leaseSeconds=3600&wait=true&timeout=25000"
			for range 4 {
				only(t, a.pop(path))
				only(t, a.pop(path))
				a.sql("UPDATE queen.log_spans SET due = now(); UPDATE queen.log_consumers SET next_expiry = now() WHERE leases > 0")
				a.expireLeases()
			}
			first := only(t, a.pop(path))
			b := serve(t, a.pool, nil)
			got := b.parks("q?batch=1")
			a.ack("completed", "", first)
			if m := only(t, b.receive("the second suspect", got)); m.TransactionID == first.TransactionID || m.DeliveryAttempt != 5 {
				t.Errorf("got %s in attempt %d", m.TransactionID, m.DeliveryAttempt)
			}
		})
	}
}

// withSuspects runs a test on each kind of queue with four partitions, whose only messages may run one at a time.
func withSuspects(t *testing.T, test func(*testing.T, *world)) {
	for _, unordered := range []bool{false, true} {
		t.Run(fmt.Sprint("unordered=", unordered), func(t *testing.T) {
			t.Parallel()
			w := setup(t, nil)
			w.do("POST", "/api/v1/configure", fmt.Sprintf(`{"queue":"q","options":{"unordered":%t,"leaseTime":3600}}`, unordered)).want(t, 200)
			for _, partition := range "abcd" {
				w.pushNumbered(string(partition), 1)
			}
			for range 4 {
				for range 4 {
					w.job("")
				}
				w.makeSpansDue()
				w.expireLeases()
			}
			test(t, w)
		})
	}
}

func TestASuspectsAckMakesTheNextOnesReady(t *testing.T) {
	t.Parallel()
	withSuspects(t, func(_ *testing.T, w *world) {
		w.completeAll("", w.wantLeases(w.pop("q?leases=8"), 1, 1)...)
		for range 3 {
			w.wantLeases(w.pop("q?leases=1"), 1, 1) // these pops do not wait for a partition's alarm
		}
	})
}

func TestSuspectsAreListedAndCanBeRetried(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	withSuspects(t, func(t *testing.T, w *world) {
		wantListed := func(n int) {
			t.Helper()
			for _, path := range []string{"jobs?queue=q&state=retrying", "messages?queue=q"} {
				if body := w.do("GET", "/api/v1/"+path, "").want(t, 200).body; strings.Count(body, `"suspect":true`) != n {
					t.Errorf("%s: want %d suspects in %s", path, n, body)
				}
			}
		}
		wantListed(4)
		w.wantLeases(w.pop("q?leases=8"), 1, 1)
		wantListed(3)
		if got := decode[struct{ Retried int }](t, w.do("POST", "/api/v1/queues/q/jobs/retry-all", "{}")); got.Retried != 3 {
			t.Errorf("retried %d jobs, want 3", got.Retried)
		}
		wantListed(0)
		if m := w.wantLeases(w.pop("q?leases=8"), 3, 1)[0]; m.DeliveryAttempt != 5 {
			t.Errorf("attempt %d after the retry, want 5", m.DeliveryAttempt)
		}
	})
}
