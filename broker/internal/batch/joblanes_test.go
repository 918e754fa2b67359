package batch

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/internal/telemetry/tracing"
)

const testJobLanes = 8

// jobRig simulates a database with job queues. A call is the number of its queue, which a statement locks until it ends.
type jobRig struct {
	t            *testing.T
	lanes        *JobLanes
	claims, acks *Combiner[int, int, int]
	cores        chan struct{}
	locks        []chan struct{} // by queue

	perCall, busy atomic.Int64 // durations
	lockedQueue   atomic.Int64 // whose calls report a lock
}

func newJobRig(t *testing.T, queues, cores int, perCall time.Duration) *jobRig {
	r := &jobRig{t: t, lanes: NewJobLanes(testJobLanes), cores: make(chan struct{}, cores)}
	r.perCall.Store(int64(perCall))
	for range queues + 2 {
		r.locks = append(r.locks, make(chan struct{}, 1))
	}
	config := Config[int, int, int]{
		Run: r.run, Keys: func(int, func(int)) {}, Cost: func(int) int64 { return 1 }, Max: 128, Observe: func(int, time.Duration) {},
		Waits: NewWaitSlots(32), Locked: func(queue int) bool { return int64(queue) == r.lockedQueue.Load() },
		Jobs: r.lanes, JobQueue: func(queue int) JobQueue { return JobQueue{Queue: int64(queue)} },
	}
	r.claims, r.acks = NewCombiner(config, nil), NewCombiner(config, nil)
	return r
}

func (r *jobRig) run(queues []int, _ dbwork.LockWait) ([]int, error) {
	for _, queue := range slices.Compact(slices.Sorted(slices.Values(queues))) {
		r.locks[queue] <- struct{}{}
		defer func() { <-r.locks[queue] }()
	}
	r.cores <- struct{}{}
	defer func() { <-r.cores }()
	took := int64(len(queues)+2) * r.perCall.Load()
	time.Sleep(time.Duration(took))
	r.busy.Add(took)
	return queues, nil
}

func (r *jobRig) job(tenant uuid.UUID, queue int) {
	for _, c := range []*Combiner[int, int, int]{r.claims, r.acks} {
		if call := c.Do(tracing.Span{}, tenant, queue)[0]; call.Err != nil || call.Out != queue {
			r.t.Errorf("queue %d: %v, %v", queue, call.Out, call.Err)
		}
	}
}

// underLoad calls f while 64 workers use all queues but the last.
func (r *jobRig) underLoad(f func()) {
	var workers sync.WaitGroup
	var stop atomic.Bool
	for i := range 64 {
		workers.Go(func() {
			for !stop.Load() {
				r.job(tenantA, 1+i%(len(r.locks)-2))
			}
		})
	}
	f()
	stop.Store(true)
	workers.Wait()
	synctest.Wait()
	if l := r.lanes; len(l.queues)+l.running+r.claims.Waiting()+r.acks.Waiting() != 0 {
		r.t.Errorf("%d queues and %d lanes are left", len(l.queues), l.running)
	}
}

// observe returns the mean number of busy cores during d, and the share of that time with lanes.
func (r *jobRig) observe(d time.Duration) (busy, enabled float64) {
	const samples = 1000
	before := r.busy.Load()
	for range samples {
		time.Sleep(d / samples)
		r.lanes.mu.Lock()
		if r.lanes.governor.Enabled() {
			enabled++
		}
		if r.lanes.running > testJobLanes {
			r.t.Errorf("%d lanes are running", r.lanes.running)
		}
		r.lanes.mu.Unlock()
	}
	return float64(r.busy.Load()-before) / float64(d), enabled / samples
}

func TestJobQueuesUseLanesOnlyIfThatPays(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		queues, cores       int
		perCall, d          time.Duration
		minBusy, maxEnabled float64
	}{
		"slow statements":   {16, 16, 4 * time.Millisecond, 30 * time.Second, 7, 1},
		"many quiet queues": {64, 16, 4 * time.Millisecond, 30 * time.Second, 7, 1},
		"no idle core":      {16, 1, 2 * time.Millisecond, time.Minute, 0.9, 0.02},
		"fast statements":   {16, 16, 50 * time.Microsecond, 2 * time.Second, 0.9, 0},
		"one queue":         {1, 16, 2 * time.Millisecond, 10 * time.Second, 0.9, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newJobRig(t, c.queues, c.cores, c.perCall)
				r.underLoad(func() {
					time.Sleep(c.d / 10)
					if busy, enabled := r.observe(c.d); busy < c.minBusy || enabled > c.maxEnabled {
						t.Errorf("%.1f cores were busy and lanes were on for %.3f of the time, want at least %v and at most %v", busy, enabled, c.minBusy, c.maxEnabled)
					}
				})
			})
		})
	}
}

func TestJobLanesServeANeighbourAndOutlastALock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newJobRig(t, 16, 16, 4*time.Millisecond)
		neighbour := func() {
			began := time.Now()
			if r.job(tenantB, 17); time.Since(began) > 100*time.Millisecond {
				t.Errorf("the neighbour's job took %v, more than a wait for one statement per call", time.Since(began))
			}
		}
		r.underLoad(func() {
			time.Sleep(6 * time.Second)
			neighbour()
			r.lockedQueue.Store(1)
			time.Sleep(time.Second)
			neighbour()
			r.lockedQueue.Store(0)
			time.Sleep(3 * time.Second)
			if busy, _ := r.observe(10 * time.Second); busy < 7 {
				t.Errorf("%.1f cores are busy after the lock, want all lanes", busy)
			}
		})
	})
}
