//go:build long

package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
)

// ofCluster selects the partitions of the tenant $1.
const ofCluster = "partition_id IN (SELECT p.id FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id WHERE q.tenant_id = $1)"

// startJobs fills an unordered queue and returns j-0, which is running. j-1 and j-3 are finished, j-2 has used its only
// retry and waits for an hour, and j-4 is new.
func (c *movable) startJobs() (running message) {
	c.t.Helper()
	c.api.want(200, "POST /api/v1/configure", m{"queue": "jobs", "options": m{"unordered": true, "leaseTime": 3600, "retryLimit": 1}})
	c.push(c.t, items("jobs", "p", "j", 5))
	running = c.nextJob("j-0", 1)
	c.ackJob(ackOf(c.nextJob("j-1", 1), "completed"))
	failure := ackOf(c.nextJob("j-2", 1), "failed")
	failure["delayMs"] = 3_600_000
	c.ackJob(failure)
	c.ackJob(ackOf(c.nextJob("j-3", 1), "completed"))
	return running
}

func (c *movable) nextJob(id string, attempt int) message {
	c.t.Helper()
	got := c.pop(c.t, "jobs", "wait=true&timeout=60000").Messages
	if len(got) != 1 || got[0].TransactionID != id || got[0].DeliveryAttempt != attempt {
		c.t.Fatalf("got %+v, want attempt %d of %s", got, attempt, id)
	}
	return got[0]
}

func (c *movable) ackJob(ack m) ackResult {
	c.t.Helper()
	result := c.ack(c.t, []m{ack}, nil)[0]
	if !result.Success {
		c.t.Fatalf("the ack %v failed: %+v", ack, result)
	}
	return result
}

// jobTimes are the expiry of the running job, the end of the other's wait, and the database's clock, in microseconds.
type jobTimes struct{ expiry, retry, now int64 }

func (c *movable) jobTimes(cell string) (at jobTimes) {
	c.t.Helper()
	noError(c.t, c.cells.cells[cell].QueryRow(c.t.Context(), `SELECT (extract(epoch FROM max(due) FILTER (WHERE lease IS NOT NULL)) * 1e6)::bigint,
		(extract(epoch FROM max(due) FILTER (WHERE lease IS NULL)) * 1e6)::bigint, (extract(epoch FROM clock_timestamp()) * 1e6)::bigint
		FROM queen.log_spans WHERE `+ofCluster, c.tenant).Scan(&at.expiry, &at.retry, &at.now))
	return at
}

// wantPauseAdded requires that a transfer extended the lease, by no more than its own duration, and kept the retry's time.
func (c *movable) wantPauseAdded(before, after jobTimes) {
	c.t.Helper()
	if added := after.expiry - before.expiry; added <= 0 || added > after.now-before.now || after.retry != before.retry {
		c.t.Errorf("the times changed from %+v to %+v, want only the lease extended, by the pause", before, after)
	}
}

// finishJobs requires the state that startJobs left, and empties the queue.
func (c *movable) finishJobs(cell string, running message) {
	c.t.Helper()
	const depth = "/api/v1/resources/queues/jobs/depth"
	c.api.get(depth).has(`{"pending":3,"processing":1}`)
	c.ackJob(ackOf(c.nextJob("j-4", 1), "completed")) // any job that was wrongly due would come first

	// End the wait in the database. The push makes the broker look again.
	c.number(cell, `WITH spans AS (UPDATE queen.log_spans SET due = now() WHERE lease IS NULL AND `+ofCluster+`),
		cursors AS (UPDATE queen.log_consumers SET next_retry = now() WHERE `+ofCluster+`) SELECT 0`)
	c.push(c.t, items("jobs", "p", "new", 1))
	if !c.ackJob(ackOf(c.nextJob("j-2", 2), "failed")).DLQ {
		c.t.Error("the second failure of j-2 made no dead letter, so the first was forgotten")
	}
	c.ackJob(ackOf(c.nextJob("new-0", 1), "completed"))
	c.api.want(200, "POST /api/v1/lease/"+running.LeaseID+"/extend", m{"seconds": 7200}).has(`{"success":true}`)
	c.ackJob(ackOf(running, "completed"))
	c.api.get(depth).has(`{"pending":0,"processing":0}`)
}

var delayedCall = m{"op": "push", "queue": "calls", "txn": "later", "payload": "MQ==", "delayMs": 3_600_000}

// holdCalls makes jobs wait for a rate limit and a hold, and delays another.
func (c *movable) holdCalls() {
	c.t.Helper()
	c.api.want(200, "POST /api/v1/configure", m{"queue": "calls", "options": m{"unordered": true, "rateLimit": "1/3600001ms"}})
	c.push(c.t, items("calls", "p", "call", 2))
	hold := ackOf(c.pop(c.t, "calls", "wait=true").Messages[0], "retry")
	hold["delayMs"], hold["holdPartition"] = 3_600_000, true
	c.ackJob(hold)
	c.api.want(200, "POST /api/v1/timers", []m{delayedCall})
}

func (c *movable) wantCallsHeld() {
	c.t.Helper()
	if got := c.pop(c.t, "calls", "wait=true&timeout=200").Messages; len(got) > 0 {
		c.t.Errorf("the rate limit allows %+v", got)
	}
	c.api.want(200, "POST /api/v1/timers", []m{delayedCall})
	c.api.get("/api/v1/jobs?queue=calls").has(`{"counts":{"waiting":1,"delayed":1},"waitingFor":[{"reason":"rateLimit"},{"reason":"hold"}]}`)
}

func testMoveKeepsJobs(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	c.holdCalls()
	running := c.startJobs()
	before := c.jobTimes("local")
	c.moveTo("second")
	c.wantPauseAdded(before, c.jobTimes("second"))
	c.wantNothingIn("local")
	c.wantCallsHeld()
	c.finishJobs("second", running)
}

// The worker has a backlog throughout, so its claims carry its acks when the cluster is frozen.
func testMoveUnderAWorker(t *testing.T, s *twoCells) {
	const jobs = 20_000
	c := s.newMovable(t)
	c.api.want(200, "POST /api/v1/configure", m{"queue": "jobs", "options": m{"unordered": true}})
	for i := range jobs / 500 {
		c.push(t, items("jobs", "p", fmt.Sprint("j", i), 500))
	}
	var seen sync.Map
	var runs atomic.Int64
	var moved atomic.Bool
	var worker sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer worker.Wait()
	defer stop()
	sdk := c.sdk(t, c.full)
	worker.Go(func() {
		err := sdk.Consume(ctx, "jobs", func(_ context.Context, job *client.Message) error {
			if _, twice := seen.LoadOrStore(job.TransactionID, true); twice {
				t.Errorf("%s ran twice", job.TransactionID)
			} else if job.DeliveryAttempt != 1 {
				t.Errorf("%s first ran in attempt %d", job.TransactionID, job.DeliveryAttempt)
			}
			if runs.Add(1); !moved.Load() {
				time.Sleep(50 * time.Millisecond)
			}
			return nil
		}, client.ConsumeOptions{Workers: 16})
		if err != nil {
			t.Error(err)
		}
	})
	testkit.Eventually(t, testkit.Patience, "the worker runs", func() bool { return runs.Load() > 100 })
	c.moveTo("second")
	if moved.Store(true); runs.Load() == jobs {
		t.Error("the backlog ended before the move")
	}
	// The whole backlog can take longer than one wait allows, as it does with the race detector.
	for n := int64(1000); n < jobs; n += 1000 {
		testkit.Eventually(t, testkit.Patience, fmt.Sprint(n, " jobs have run"), func() bool { return runs.Load() >= n })
	}
	testkit.Eventually(t, testkit.Patience, "all jobs are completed", func() bool {
		return runs.Load() >= jobs && c.number("second", "SELECT count(*) FROM queen.log_spans WHERE "+ofCluster) == 0
	})
	c.wantNothingIn("local")
}

func testExportKeepsJobs(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	c.holdCalls()
	running := c.startJobs()
	before, file := c.jobTimes("local"), filepath.Join(t.TempDir(), "cluster.qgx")
	s.command("export", "--cluster", c.slug, "--file", file, "--max-pause", "2m").shows(t, 0, "exported")
	c.wantPauseAdded(before, c.jobTimes("local"))
	c.finishJobs("local", running)
	c.operator.want(202, "DELETE /clusters/"+c.slug, nil)
	c.operator.awaitStatus(404, "GET /clusters/"+c.slug)

	s.command("import", "--plan", "dedicated-s", "--file", file, "--cell", "second", "--tenant", c.slug).shows(t, 0, "imported")
	c = s.open(t, c.slug)
	c.wantCallsHeld()
	if got := c.jobTimes("second"); got.expiry != before.expiry || got.retry != before.retry {
		t.Errorf("the import has the times %+v, want those of the export, %+v", got, before)
	}
	c.finishJobs("second", running)
}
