package broker

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestAParkedPollGetsTheMessageThatAWaitNoLongerBlocks(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for name, c := range map[string]struct{ duringLease, duringWait func(*world) }{
		"switch during the lease": {duringLease: func(w *world) { w.unordered() }},
		"switch during the wait":  {duringWait: func(w *world) { w.unordered() }},
		"DeleteRecords":           {duringWait: func(w *world) { w.sql("SELECT queen.delete_kafka_records(tenant_id, name, 0, 1) FROM queen.queues") }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := setup(t, nil)
			w.one("q", "a")
			first := w.job("")
			w.one("q", "b")
			poll := w.parks("q?batch=1")
			if c.duringLease != nil {
				c.duringLease(w)
			}
			w.mustSucceed("/api/v1/ack", ackJSON(first, `"status":"failed","delayMs":3600000`))
			if c.duringWait != nil {
				c.duringWait(w)
			}
			if got := txns(<-poll); len(got) != 1 || got[0] != "b" {
				t.Errorf("the poll gets %v", got)
			}
		})
	}
}
