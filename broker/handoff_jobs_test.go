package broker

import (
	"fmt"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// consumeFirst passes the message "first" through the queue q.
func (w *world) consumeFirst() {
	w.t.Helper()
	if runtime.GOOS != "linux" {
		w.t.Skip("polls are detached only on Linux")
	}
	w.one("q", "first")
	w.ack("completed", wire.QueueModeGroup, w.pop("q").Messages...)
}

// quietJobs is caughtUp for an unordered queue.
func quietJobs(t *testing.T, options ...string) (*world, *observedStore) {
	t.Helper()
	w, db := observe(t)
	w.unordered(options...)
	w.consumeFirst()
	db.candidates.Store(0)
	return w, db
}

// handOver pushes a message to a parked poll, and checks that one transaction has written its segment and its lease.
func (w *world) handOver(poll <-chan popped, txn string) message {
	w.t.Helper()
	w.one("q", txn)
	got := w.receive(txn, poll)
	w.wantOnly(got, txn)
	var together bool
	err := w.pool.QueryRow(w.t.Context(), `SELECT g.xmin = coalesce((SELECT xmin FROM queen.log_spans WHERE last_offset = $1), k.xmin)
		FROM queen.log_segments g, queen.log_consumers k WHERE g.base_offset = $1`, got.Messages[0].Offset).Scan(&together)
	if err != nil || !together {
		w.t.Errorf("%s was not leased in the commit of its push; error %v", txn, err)
	}
	return got.Messages[0]
}

func TestAMessageToAWaitingConsumerTakesThreeStatements(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	routine := regexp.MustCompile(`^SELECT set_config\('lock_timeout|queen\.((?:push|lease|claim|ack|seed)_\w+)\(`)
	for unordered, want := range map[bool]string{false: "push_bundle lease_pushed ack_completed", true: "push_bundle lease_pushed_jobs ack_spans"} {
		pool, recorded := pgtest.Record(t, pgtest.Reused(t))
		w := serveWith(t, pool, Deps{Store: store.New(pool), Mesh: noPeers{}}, nil)
		if unordered {
			w.unordered()
		}
		w.consumeFirst()
		for i, query := range []string{"q?batch=1", "q?leases=8", "q/partition/Default?batch=9"} {
			recorded.Take()
			poll := w.parks(query)
			if i == 1 {
				w.b.park.Sweep(time.Now()) // as after five idle minutes
			}
			w.ack("completed", wire.QueueModeGroup, w.handOver(poll, query))
			var ran []string
			top, _ := recorded.Take()
			for _, sql := range top {
				if m := routine.FindStringSubmatch(sql); m != nil {
					ran = append(ran, m[1])
				}
			}
			if strings.Join(ran, " ") != want {
				t.Errorf("%s ran %q, want %s", query, ran, want)
			}
			if left := w.b.park.Suspects(1); left != nil {
				t.Errorf("%s: the finished lease still has an alarm: %+v", query, left)
			}
		}
	}
}

func TestEachPushedJobWakesOnePoll(t *testing.T) {
	t.Parallel()
	w, db := quietJobs(t, `"maxLeases":2`)
	polls := []<-chan popped{w.parks("q?batch=1"), w.parks("q?leases=4"), w.parks("q?batch=1"), w.parks("q?batch=1")}
	before := w.b.park.Wakes()
	a, b := w.handOver(polls[0], "a"), w.handOver(polls[1], "b")
	w.one("q", "c") // at maxLeases, so its poll claims in vain
	testkit.Eventually(t, testkit.Patience, "parked again", func() bool { return w.b.park.Waiting() == 2 })
	if wakes, claims := w.b.park.Wakes()-before, db.candidates.Load(); wakes != 3 || claims != 1 {
		t.Errorf("%d polls woke and %d claimed, want 3 and 1", wakes, claims)
	}
	w.ack("completed", wire.QueueModeGroup, a)
	w.wantOnly(w.receive("the job behind the limit", polls[2]), "c")
	w.ack("failed", wire.QueueModeGroup, b)
	w.wantOnly(w.receive("the retry", polls[3]), "b")
	w.wantMemoryReturned()
}

func TestAnAbandonedJobReturnsAfterOthersHaveFinished(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, _ := quietJobs(t)
	earlier := w.handOver(w.parks("q?batch=1"), "earlier")
	w.handOver(w.parks("q?leaseSeconds=1"), "abandoned")
	w.ack("completed", wire.QueueModeGroup, earlier)
	if m := w.job(""); m.TransactionID != "abandoned" || m.DeliveryAttempt != 2 {
		t.Errorf("got %+v", m)
	}
}

func TestAJobLeasedInItsPushHoldsItsIDUntilItFinishes(t *testing.T) {
	t.Parallel()
	w, _ := quietJobs(t)
	const again = `{"items":[{"queue":"q","transactionId":"a","payload":1,"dedupUntil":"finished"}]}`
	running := w.handOver(w.parks("q?batch=1"), "a")
	poll := w.parks("q?batch=1")
	got := fmt.Sprint(w.one("q", "a").Status, " ", w.push(again)[0].Status)
	w.ack("completed", wire.QueueModeGroup, running)
	if got += " " + w.push(again)[0].Status; got != "duplicate duplicate queued" {
		t.Errorf("the pushes were %s", got)
	}
	if m := only(t, w.receive("the second job", poll)); m.Offset != running.Offset+1 || m.DeliveryAttempt != 1 {
		t.Errorf("got %+v", m)
	}
}

func TestWorkersOnTwoBrokersGetEachSingleJobOnce(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	const jobs = 120
	a, b := pair(t)
	a.unordered()
	a.consumeFirst()
	brokers := []*world{a, b}
	var producers sync.WaitGroup
	defer producers.Wait()
	for i, w := range brokers {
		producers.Go(func() {
			for n := range jobs / 2 {
				testkit.Eventually(t, testkit.Patience, "a worker waits", func() bool { return w.b.park.Waiting() > 0 })
				w.one("q", fmt.Sprint(i, "-", n))
			}
		})
	}
	var seen sync.Map
	work(t, brokers, "/queue/q?", 4, jobs, func(m message) bool {
		if _, twice := seen.LoadOrStore(m.TransactionID, true); twice || m.DeliveryAttempt != 1 {
			t.Errorf("delivered again: %+v", m)
		}
		return true
	})
	if got := b.jobCounts(); got != (jobCounts{}) {
		t.Errorf("depth %+v", got)
	}
}

func TestAnotherBrokerSettlesJobsLeasedInAPush(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pair(t)
	a.unordered()
	a.consumeFirst()
	if r := b.ack("completed", wire.QueueModeGroup, a.handOver(a.parks("q?batch=1"), "completed"))[0]; !r.LeaseReleased {
		t.Errorf("ack: %+v", r)
	}
	a.handOver(a.parks("q?leaseSeconds=1"), "abandoned")
	a.stop()
	if m := b.job(""); m.TransactionID != "abandoned" || m.DeliveryAttempt != 2 {
		t.Errorf("got %+v", m)
	}
}
