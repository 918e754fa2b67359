package store

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// crashQueue is a queue whose jobs can all run at once: an ordered one with a partition per job, or an unordered one with
// three partitions.
type crashQueue struct {
	*jobs
	unordered bool
	limit     int // maxDeliveries
	all       []*crashJob
	lanes     []lane
	next      int // the partition to try first
}

type crashJob struct {
	lane               lane
	offset             int64
	poison, done, dead bool
	lease              string
	runs, age          int // age is in ticks of the current run
	exempt             int // runs of a poison job that the acks of other suspects allowed
}

// forBothKinds runs a test with a function that creates ordered queues, and with one that creates unordered ones.
func forBothKinds(t *testing.T, test func(t *testing.T, create func(limit int) *crashQueue)) {
	w := newWorld(t)
	for kind, unordered := range map[string]bool{"ordered": false, "unordered": true} {
		t.Run(kind, func(t *testing.T) {
			own := *w
			own.t = t
			test(t, func(limit int) *crashQueue {
				options := fmt.Sprintf("unordered = %[1]v, max_batch = %[1]v::integer, max_deliveries = %[2]d", unordered, limit)
				return &crashQueue{jobs: own.newJobs(options), unordered: unordered, limit: limit}
			})
		})
	}
}

// add pushes n jobs and returns the last.
func (q *crashQueue) add(n int, poison bool) (j *crashJob) {
	for range n {
		if !q.unordered || len(q.lanes) < 3 {
			q.lanes = append(q.lanes, q.world.lane(fmt.Sprint(len(q.lanes))))
		}
		j = &crashJob{lane: q.lanes[len(q.all)%len(q.lanes)], offset: int64(len(q.all) / len(q.lanes)), poison: poison}
		q.push(j.lane, 1)
		q.all = append(q.all, j)
	}
	return j
}

func (q *crashQueue) request(l lane) Claim {
	return Claim{
		Candidates: []int64{l.id}, Group: wire.QueueModeGroup, Worker: uuid.New(), Lease: time.Hour, Budget: 1,
		Ready: true, Unordered: q.unordered, MaxDeliveries: q.limit,
	}
}

// start leases up to n jobs as a broker would: it tries the partitions in turn, with many pops in a call, and dead-letters
// exhausted jobs.
func (q *crashQueue) start(n int) (started []*crashJob) {
	for untried := len(q.all); untried > 0 && len(started) < n; {
		var claims []Claim
		for ; untried > 0 && len(claims) < n-len(started); untried-- {
			if j := q.all[q.next%len(q.all)]; !j.done && !j.dead && j.lease == "" {
				claims = append(claims, q.request(j.lane))
			}
			q.next++
		}
		results, err := q.store.ClaimBundle(q.ctx, claims)
		if err != nil {
			q.t.Fatal(err)
		}
		for i, result := range results {
			v := result[0]
			if v.Status != ClaimTook {
				continue
			}
			j := q.all[slices.IndexFunc(q.all, func(j *crashJob) bool { return j.lane.id == v.PartitionID && j.offset == v.Through })]
			if j.lease, j.age = claims[i].Worker.String(), 0; v.Exhausted {
				q.report(j, wire.AckDLQ)
				continue
			}
			if j.runs++; j.poison {
				q.scan("SELECT $4 + queen.is_exempt_lease($1, $2, $3)::integer", []any{j.lane.id, wire.QueueModeGroup, j.lease, j.exempt}, &j.exempt)
			}
			started = append(started, j)
		}
	}
	return started
}

func (q *crashQueue) wantStarted(want int) []*crashJob {
	q.t.Helper()
	started := q.start(len(q.all))
	if len(started) != want {
		q.t.Fatalf("%d jobs started, want %d", len(started), want)
	}
	return started
}

func (q *crashQueue) report(j *crashJob, status wire.AckStatus) {
	if v := q.ack(q.group(j.lane, j.lease, known(j.offset, status)))[0]; !v.LeaseReleased {
		q.t.Fatalf("ack: %+v", v)
	}
	j.lease, j.done, j.dead = "", status == wire.AckCompleted, status == wire.AckDLQ
}

// crash makes the leases of the jobs expire now.
func (q *crashQueue) crash(running ...*crashJob) {
	var leases []string
	for _, j := range running {
		leases, j.lease = append(leases, j.lease), ""
	}
	q.exec(`WITH spans AS (UPDATE queen.log_spans SET due = now() WHERE lease = ANY ($1::uuid[]) RETURNING partition_id)
UPDATE queen.log_consumers SET lease_expires_at = CASE WHEN worker_id IS NOT NULL THEN now() END,
       next_expiry = CASE WHEN leases > 0 THEN least(next_expiry, now()) END
 WHERE worker_id = ANY ($1) OR partition_id IN (SELECT partition_id FROM spans)`, leases)
}

// tick runs a worker process for one lease time, and returns the jobs that it still runs. A healthy job takes two ticks, so it
// outlasts a poison job's lease.
func (q *crashQueue) tick(running []*crashJob, concurrency int) []*crashJob {
	running = append(running, q.start(concurrency-len(running))...)
	if slices.ContainsFunc(running, func(j *crashJob) bool { return j.poison }) {
		q.crash(running...)
		return nil
	}
	return slices.DeleteFunc(running, func(j *crashJob) bool {
		if j.age++; j.age == 2 {
			q.report(j, wire.AckCompleted)
		}
		return j.done
	})
}

func TestSuspectsOverlapLessWithEachExpiry(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	forBothKinds(t, func(_ *testing.T, create func(int) *crashQueue) {
		q := create(1)
		q.add(66, false)
		q.crash(q.wantStarted(66)...)
		q.crash(q.wantStarted(66)...)
		q.crash(q.wantStarted(64)...)
		for _, j := range q.wantStarted(2) { // those that have waited go first
			q.report(j, wire.AckCompleted)
		}
		q.report(q.wantStarted(8)[0], wire.AckCompleted)
		q.wantStarted(3) // its own place and two more
	})
}

// twoSuspects adds two jobs and crashes them until only one may run.
func (q *crashQueue) twoSuspects() (first, second *crashJob) {
	first, second = q.add(1, false), q.add(1, false)
	for range 4 {
		q.crash(q.wantStarted(2)...)
	}
	return first, second
}

func TestANewPoisonJobDoesNotKillASuspect(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, create func(int) *crashQueue) {
		q := create(1)
		q.twoSuspects()
		q.report(q.wantStarted(1)[0], wire.AckCompleted)
		q.add(1, true)
		var running []*crashJob
		for range 12 {
			running = q.tick(running, 2)
		}
		if i := slices.IndexFunc(q.all, func(j *crashJob) bool { return j.dead != j.poison || j.done == j.poison }); i >= 0 {
			t.Errorf("job %d is %+v", i, *q.all[i])
		}
	})
}

func TestAFailureAfterAnExpiryDoesNotExhaustAJob(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(_ *testing.T, create func(int) *crashQueue) {
		q := create(1)
		q.add(2, false)
		q.crash(q.wantStarted(2)...)
		q.report(q.wantStarted(2)[0], wire.AckFailed)
		q.wantStarted(1)
	})
}

// wantWaiting requires that a claim of the job's partition takes nothing, and tells the broker to ask again in a second.
func (q *crashQueue) wantWaiting(j *crashJob) {
	q.t.Helper()
	before, v, after := q.now(), q.pop(q.request(j.lane))[0], q.now()
	if v.Left != nil {
		v.VisibleAt = v.Left.Next
	}
	if asked := v.VisibleAt.Add(-time.Second); v.Status != ClaimEmpty || asked.Before(before) || asked.After(after) {
		q.t.Fatalf("a claim at %v returned %+v", before, v)
	}
}

func TestASuspectGivesWayUnlessNobodyAsksForTheOther(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, create func(int) *crashQueue) {
		q := create(0)
		first, second := q.twoSuspects()
		q.wantStarted(1)
		q.wantWaiting(second)
		q.crash(first)
		q.wantWaiting(first)
		q.exec("UPDATE queen.crash_suspects SET offered_at = offered_at - interval '5 s'")
		if v := q.pop(q.request(first.lane))[0]; v.Status != ClaimTook {
			t.Errorf("after the other suspect has missed its turn: %+v", v)
		}
	})
}

func TestAnotherBrokerAdmitsNoSecondSuspect(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, create func(int) *crashQueue) {
		q := create(0)
		first, second := q.twoSuspects()
		uncommitted := fmt.Sprintf("BEGIN; SELECT queen.admit_suspect(%d, %d, '%s', 4, now(), gen_random_uuid())", q.world.id, first.lane.id, wire.QueueModeGroup)
		if _, err := q.connect().Exec(q.ctx, uncommitted); err != nil {
			t.Fatal(err)
		}
		if v := q.pop(q.request(second.lane))[0]; v.Status != ClaimEmpty {
			t.Errorf("during another claim: %+v", v)
		}
	})
}

func TestAStreamsSourceHasSuspectsOnlyWithMaxDeliveries(t *testing.T) {
	t.Parallel()
	q := &crashQueue{jobs: newWorld(t).newJobs("unordered = false, max_batch = 0")}
	q.exec("INSERT INTO queen.stream_queries (tenant_id, name, source_queue, sink_queue, config_hash) VALUES ($1, 's', $2, '', '')", q.tenant, q.queue)
	q.twoSuspects()
	q.crash(q.wantStarted(2)...)
	q.limit = 1
	q.wantStarted(1)
}
