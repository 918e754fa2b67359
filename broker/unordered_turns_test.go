package broker

import (
	"strings"
	"testing"
)

// postpone gives a job back, due at once.
func (w *world) postpone(m message) {
	w.t.Helper()
	w.mustSucceed("/api/v1/ack", ackJSON(m, `"status":"retry"`))
}

func TestRetriesAndNewJobsTakeTurns(t *testing.T) {
	t.Parallel()
	a := setup(t, nil)
	brokers := []*world{a, serve(t, a.pool, nil)}
	a.unordered()
	a.wantPushed("p1 p2 n1 n2 n3", "queued@0 queued@1 queued@2 queued@3 queued@4")
	for _, m := range []message{a.job(""), a.job("")} {
		a.postpone(m)
	}
	var got []string
	for i := range 9 {
		w := brokers[i%2]
		m := w.job("")
		got = append(got, m.TransactionID)
		if strings.HasPrefix(m.TransactionID, "p") {
			w.postpone(m)
		} else {
			w.ack("completed", "", m)
		}
	}
	if want := "p1 n1 p2 n2 p1 n3 p2 p1 p2"; strings.Join(got, " ") != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestRetriesDoNotWaitForDelayedNewJobs(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.unordered(`"delayedProcessing":3600`)
	w.wantPushed("old", "queued@0")
	w.sql("UPDATE queen.log_segments SET created_at = created_at - interval '2 hours'")
	w.b.park.Reset()
	w.wantPushed("young", "queued@1")
	for range 3 {
		m := w.job("")
		if m.TransactionID != "old" {
			t.Fatalf("got %+v", m)
		}
		w.postpone(m)
	}
}
