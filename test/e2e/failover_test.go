//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// followWithin is how long a fleet may take to work with a new primary.
const followWithin = 10 * time.Second

// The reliability harness fails over once per run, and cannot check which commits an asynchronous standby loses.
func TestFleetFollowsRepeatedFailovers(t *testing.T) {
	t.Parallel()
	primary := pgtest.NewServer(t, nil)
	standby := primary.Standby()
	dsn := fmt.Sprintf("host=127.0.0.1,127.0.0.1 port=%d,%d user=postgres dbname=postgres target_session_attrs=read-write", primary.Port, standby.Port)
	f := startFleet(t, 64, stack.Options{DSN: dsn, Env: []string{"QUEENGATE_BROKER_DRAIN_DELAY=0s"}})

	var logs [6][]logRecord // the expected contents of each queue
	write := func(id string) {
		t.Helper()
		for n := range logs {
			got := f.pushUntil(n, id, "queued", "duplicate")
			if *got.Offset != int64(len(logs[n])) {
				t.Fatalf("q%d: %s has offset %d, want it after %v", n, id, *got.Offset, logs[n])
			}
			logs[n] = f.checkLog(n, logs[n], got.TransactionID)
		}
		f.awaitEmptySpools()
	}
	failOver := func(timeline float64) {
		t.Helper()
		primary.Kill()
		spooled := f.pushUntil(0, fmt.Sprint("spooled", timeline), "buffered")
		standby.Promote()
		primary, standby = standby, primary
		f.awaitTimeline(timeline)
		f.awaitEmptySpools()
		logs[0] = f.checkLog(0, logs[0], spooled.TransactionID)
		write(fmt.Sprint("timeline", timeline))
	}
	primary.Synchronous()
	write("first")
	failOver(2)

	// The replaced primary returns. It is first in the DSN and would accept writes.
	standby.Start()
	standby.Set("synchronous_standby_names", "")
	const offsets = "SELECT sum(last_offset)::text FROM queen.log_partitions"
	before := standby.Ask(offsets)
	f.brokers[0].Stop(t) // after a restart, it knows the timeline only from the file in its spool
	f.start(f.brokers[0])
	write("two-primaries")
	f.awaitTimeline(2)
	if after := standby.Ask(offsets); after != before {
		t.Errorf("the replaced primary was written to: its offsets went from %s to %s", before, after)
	}

	standby.Rewind(primary)
	primary.Synchronous()
	write("rewound")
	failOver(3)

	// An asynchronous standby loses the end of each partition, which the brokers have cached.
	standby.Rewind(primary)
	standby.AwaitReplay(primary)
	standby.Detach()
	replicated := logs
	write("lost")
	logs = replicated
	failOver(4)
}

type logRecord struct {
	Offset        int
	TransactionID string
	TS            string
}

// pushUntil repeats the push of one message to queue n until it has one of the statuses.
func (f *fleet) pushUntil(n int, id string, statuses ...string) (got pushResult) {
	f.t.Helper()
	testkit.Eventually(f.t, followWithin, fmt.Sprintf("%s to be %v", id, statuses), func() bool {
		r := f.api(n).Do(f.t, "POST", "/api/v1/push", items(fmt.Sprint("q", n), "p", id, 1))
		if r.Status >= 500 {
			return false
		}
		if r.Status != http.StatusCreated {
			f.t.Fatalf("push: %d %s", r.Status, r.Body)
		}
		got = decode[[]pushResult](f.t, r.Body)[0]
		return slices.Contains(statuses, got.Status)
	})
	return got
}

// checkLog returns the records of queue n, which must be those in before followed by one with the given id.
func (f *fleet) checkLog(n int, before []logRecord, id string) (got []logRecord) {
	f.t.Helper()
	testkit.Eventually(f.t, followWithin, "a fetch", func() bool {
		r := f.api(n).Do(f.t, "POST", "/api/v1/fetch", m{"entries": []m{{"queue": fmt.Sprint("q", n), "partition": "p", "offset": 0}}})
		if r.Status == http.StatusServiceUnavailable { // the gateway has no ready broker yet
			return false
		}
		if r.Status != http.StatusOK {
			f.t.Fatalf("fetch: %d %s", r.Status, r.Body)
		}
		type entry struct{ Records []logRecord }
		got = decode[struct{ Entries []entry }](f.t, r.Body).Entries[0].Records
		return true
	})
	last := len(before)
	if len(got) != last+1 || !slices.Equal(got[:last], before) || got[last].Offset != last || got[last].TransactionID != id {
		f.t.Fatalf("q%d: got %v, want %v and then %s", n, got, before, id)
	}
	if last > 0 && got[last].TS < got[last-1].TS {
		f.t.Errorf("q%d: creation times decrease: %v", n, got)
	}
	return got
}

// awaitTimeline waits until all brokers are ready, and those that have had a push report the timeline.
// A broker with empty caches does not read the timeline, so pushes to other queues continue until it has cached something.
func (f *fleet) awaitTimeline(timeline float64) {
	f.t.Helper()
	n := 0
	for _, b := range f.brokers {
		metrics := "http://" + b.Ops + "/metrics"
		testkit.Eventually(f.t, followWithin, fmt.Sprintf("%s to follow to timeline %v", b.Addr, timeline), func() bool {
			if !f.isReady(b) || metric(f.t, metrics, "queengate_broker_database_away") != 0 {
				return false
			}
			if !f.hadPush(b) || metric(f.t, metrics, "queengate_broker_database_timeline") == timeline {
				return true
			}
			n++
			f.api(n).Do(f.t, "POST", "/api/v1/push", items(fmt.Sprint("other", n%64), "p", fmt.Sprint(timeline, "-", n), 1))
			return false
		})
	}
}
