package client

import (
	"sync"
	"time"
)

// cohortWait is how long the finished jobs of a response wait for the others, after the last has started.
const cohortWait = time.Millisecond

// cohort keeps the acks of one response's quick jobs together. Otherwise the first to finish would leave alone, and requests
// would split until each carried a few jobs. A job that finishes after the cohort has ended does not wait.
type cohort struct {
	acks  *coalescer[*completion]
	ended chan struct{} // closed when the finished jobs have gone to acks

	mu              sync.Mutex // guards all below
	size, unstarted int        // size is 0 after the end
	finished        []*completion
	timer           *time.Timer
}

// newCohort returns a cohort that ends after coalesceHold even if some of its jobs never start.
func newCohort(acks *coalescer[*completion], size int) *cohort {
	c := &cohort{acks: acks, ended: make(chan struct{}), size: size, unstarted: size}
	c.timer = time.AfterFunc(coalesceHold, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.endLocked()
	})
	return c
}

// start records that a job has reached its worker. c may be nil.
func (c *cohort) start() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.unstarted--; c.unstarted == 0 {
		c.timer.Reset(cohortWait)
	}
}

// finish sends a job's completion, now or at the cohort's end.
func (c *cohort) finish(job *completion) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if job.quick = c.size > 0; !job.quick {
		c.acks.add(job)
	} else if c.finished = append(c.finished, job); len(c.finished) == c.size {
		c.timer.Stop()
		c.endLocked()
	}
}

func (c *cohort) endLocked() {
	if c.size > 0 {
		c.acks.add(c.finished...)
		c.size, c.finished = 0, nil
		close(c.ended)
	}
}
