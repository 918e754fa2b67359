package store

import (
	"slices"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// badDeploy lets n workers in a row crash with all that they start.
func (q *crashQueue) badDeploy(n int) {
	for range n {
		q.crash(q.startAll()...)
	}
}

// startAll tries every job twice, because the first may give way to the last.
func (q *crashQueue) startAll() []*crashJob {
	return append(q.start(len(q.all)), q.start(len(q.all))...)
}

// completeInRounds completes all jobs, and returns how many ran together in each round.
func (q *crashQueue) completeInRounds() (rounds []int) {
	for running := q.startAll(); len(running) > 0; running = q.startAll() {
		rounds = append(rounds, len(running))
		for _, j := range running {
			q.report(j, wire.AckCompleted)
		}
	}
	return rounds
}

func (q *crashQueue) retryAll() (retried int) {
	q.scan("SELECT retried FROM queen.retry_jobs($1, $2, $3, NULL, '', 0, 1000)", []any{q.tenant, q.queue, wire.QueueModeGroup}, &retried)
	return retried
}

func (q *crashQueue) retry(j *crashJob) (retried bool) {
	q.scan("SELECT wakes FROM queen.partition_row($4) p, queen.retry_job($1, $2, $3, p.name, $5)",
		[]any{q.tenant, q.queue, wire.QueueModeGroup, j.lane.id, j.offset}, &retried)
	return retried
}

// wantOnlyPoisonDies runs a worker until the present jobs have finished, and adds newPerTick healthy ones meanwhile.
func (q *crashQueue) wantOnlyPoisonDies(newPerTick int) {
	q.t.Helper()
	var running []*crashJob
	for first, tick := q.all, 0; slices.ContainsFunc(first, func(j *crashJob) bool { return !j.done && !j.dead }); tick++ {
		if tick == 100 {
			q.t.Fatalf("jobs are unfinished after %d lease times", tick)
		}
		q.add(newPerTick, false)
		running = q.tick(running, 50)
	}
	for i, j := range q.all {
		if j.dead != j.poison {
			q.t.Errorf("job %d is %+v", i, *j)
		}
	}
}

func TestAnotherCrashSeparatesSuspectsAgain(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(_ *testing.T, create func(int) *crashQueue) {
		q := create(0)
		q.add(8, false)
		q.badDeploy(4)
		q.report(q.wantStarted(1)[0], wire.AckFailed) // the worker has survived it
		q.crash(q.wantStarted(3)...)
		q.wantStarted(1)
	})
}

func TestAClaimThatIsTooLargeDoesNotCountAsAnAck(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, create func(int) *crashQueue) {
		q := create(0)
		first, _ := q.twoSuspects()
		q.exec("UPDATE queen.log_segments SET raw_bytes = 100; UPDATE queen.log_partitions SET retained_bytes = 100")
		c := q.request(first.lane)
		if c.Memory = 1; q.pop(c)[0].Status != ClaimTooLarge {
			t.Fatal("the claim is not too large")
		}
		q.wantStarted(1)
	})
}

func (q *crashQueue) setLimit(limit int) {
	q.limit = limit
	q.exec("UPDATE queen.queues SET max_deliveries = $1 WHERE id = $2", limit, q.world.id)
}

func TestAnExpiryBesideOtherSuspectsDoesNotCount(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(_ *testing.T, create func(int) *crashQueue) {
		q := create(1)
		q.add(4, false)
		q.badDeploy(4)
		for _, together := range []int{3, 2} {
			q.report(q.wantStarted(1)[0], wire.AckCompleted)
			q.crash(q.wantStarted(together)...)
		}
		q.add(1, true)
		q.wantOnlyPoisonDies(0)
	})
}

func TestRetryAllClearsSuspects(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	forBothKinds(t, func(t *testing.T, create func(int) *crashQueue) {
		q := create(1)
		q.add(1, true)
		q.add(11, false)
		q.badDeploy(5)
		if first, second := q.retryAll(), q.retryAll(); first != 12 || second != 0 {
			t.Errorf("retried %d and then %d jobs, want 12 and 0", first, second)
		}
		q.crash(q.wantStarted(12)...)
		q.wantOnlyPoisonDies(1)
	})
}

func TestRetryingAPoisonJobDoesNotKillASuspect(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, create func(int) *crashQueue) {
		q := create(0)
		first, second := q.twoSuspects()
		q.badDeploy(4)
		healthy, poison := q.startAll()[0], first // in its decisive run
		if healthy == first {
			poison = second
		}
		q.setLimit(1)
		if poison.poison = true; q.retry(healthy) || !q.retry(poison) {
			t.Fatal("want a retry to clear only the waiting suspect")
		}
		q.crash(healthy, q.wantStarted(1)[0])
		for range 3 {
			q.retry(poison)
			q.crash(q.wantStarted(2)...)
		}
		q.wantOnlyPoisonDies(0)
	})
}
