package recovery

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"
)

func kafkaRun(fault string, records int) *run {
	return &run{
		ledger: acceptedJobs(job{workload: workload{kafkaRecords, "librdkafka"}, finished: true}, records), log: log.New(io.Discard, "", 0),
		fault: Faults[slices.IndexFunc(Faults, func(f Fault) bool { return f.Name == fault })],
	}
}

func TestOnlyCopiesUnderAHigherEpochAreAllowed(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		var fetch struct{ Entries [1]struct{ Offset int } }
		if err := json.NewDecoder(req.Body).Decode(&fetch); err != nil {
			t.Error(err)
		}
		_, _ = fmt.Fprintf(w, `{"entries":[{"records":[{"transactionId":"k.7.%d.5"}]}]}`, fetch.Entries[0].Offset%10)
	}))
	defer server.Close()
	for fault, want := range map[string][]int{"long-outage": {1, 2, 3}, "outage": {0, 1, 2, 3}} {
		r := kafkaRun(fault, 4)
		r.url = server.URL
		for id, offsets := range [][]int64{{10, 21}, {31, 40}, {51, 61}, {70, 82, 91}} { // the last digit is the epoch
			r.jobs[id].offsets = offsets
		}
		if err := r.allowResentRecords(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantViolations(t, r.outcomes(0)[r.jobs[0].workload], map[violation][]int{storedTwice: want})
	}
}

func TestOnlyASessionThatWasRenewedAfterTheOutageIsAllowed(t *testing.T) {
	t.Parallel()
	ended := time.Unix(1000, 0)
	for heartbeat, want := range map[int]time.Duration{1001: 5 * time.Second, 985: 50 * time.Second} {
		r := kafkaRun("long-outage", 0)
		r.symptoms[overdue(kafkaRecords)] = ended.Add(50 * time.Second)
		event := fmt.Sprintf(`{"event":"lost","heartbeat":%d}`, heartbeat)
		if err := r.serveKafka(json.NewDecoder(strings.NewReader(event))); !errors.Is(err, io.EOF) {
			t.Fatal(err)
		}
		r.allowAbandonedSession(ended)
		if got := r.lastSeen(overdue(kafkaRecords)).Sub(ended); got != want {
			t.Errorf("with a heartbeat at %d, the delay is %s, want %s", heartbeat, got, want)
		}
	}
}
