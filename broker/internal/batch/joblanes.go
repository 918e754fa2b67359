package batch

import (
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/lanes"
	"github.com/queengate/queengate/internal/fair"
)

// JobQueue is an unordered queue as one consumer group reads it. All its claims and acks lock the same cursors.
type JobQueue struct {
	Queue int64 // 0: none
	Group string
}

// JobLanes runs the statements of different job queues side by side, while its governor finds that faster. The combiners of claims
// and acks share one, so that no lane waits for the cursors of another. See "Job queues" in docs/design/storage.md.
type JobLanes struct {
	limit int // of the combiners' statements, in lanes or not

	mu       sync.Mutex // guards all below, and is the mutex of the combiners
	kinds    []*jobKind
	turn     int                     // counts the kinds that were offered a lane
	queues   map[JobQueue]*queueWork // those with waiting calls or a running statement
	running  int
	governor lanes.JobGovernor
}

// jobKind is one combiner's part of JobLanes.
type jobKind struct {
	laneUser
	due *fair.Queue[uuid.UUID, *queueWork] // the queues whose next statement is of this kind
}

// laneUser is a Combiner of any type.
type laneUser interface {
	startLaneLocked(queues []*queueWork)
	leaveLanesLocked()
	inFlightLocked() int
}

// queueWork is the state of one JobQueue.
type queueWork struct {
	key     JobQueue
	tenant  uuid.UUID
	kinds   []*jobKind // that have waiting calls, in the order of their turns
	listed  bool       // in kinds[0].due
	running int        // calls in a statement, in a lane or not
}

// maxQueuesPerLane leaves each queue of a statement room for several calls.
const maxQueuesPerLane = 32

// NewJobLanes returns lanes for up to limit statements at once.
func NewJobLanes(limit int) *JobLanes {
	return &JobLanes{limit: limit, queues: map[JobQueue]*queueWork{}}
}

func (l *JobLanes) addKind(user laneUser, weigh func(uuid.UUID) fair.Weight) *jobKind {
	kind := &jobKind{user, fair.New(1, func(*queueWork) int64 { return 1 }, weigh)}
	l.kinds = append(l.kinds, kind)
	return kind
}

func (l *JobLanes) queueLocked(tenant uuid.UUID, key JobQueue) *queueWork {
	q := l.queues[key]
	if q == nil {
		q = &queueWork{key: key, tenant: tenant}
		l.queues[key] = q
	}
	return q
}

// updateLocked lists a queue that can have its next statement, and forgets one that is idle.
func (l *JobLanes) updateLocked(q *queueWork) {
	switch {
	case q.running > 0 || q.listed:
	case len(q.kinds) == 0:
		delete(l.queues, q.key)
	default:
		q.listed = true
		q.kinds[0].due.Push(q.tenant, q)
	}
}

// openLocked fills the free lanes. Together they take half of the queues, while the other half gathers calls.
func (l *JobLanes) openLocked() {
	for idle := 0; idle < len(l.kinds) && l.hasRoomLocked(); l.turn++ {
		kind := l.kinds[l.turn%len(l.kinds)]
		queues := kind.takeLocked(min(1+(len(l.queues)-1)/(2*l.limit), maxQueuesPerLane))
		if idle++; len(queues) > 0 {
			idle = 0
			l.running++
			kind.startLaneLocked(queues)
		}
	}
}

// hasRoomLocked leaves connections to the statements of ordered queues, which cannot stop all lanes however.
func (l *JobLanes) hasRoomLocked() bool {
	statements := l.running
	for _, kind := range l.kinds {
		statements += kind.inFlightLocked()
	}
	return statements < l.limit || l.running < MaxInFlight
}

// takeLocked removes up to n due queues. One that a statement outside the lanes has taken meanwhile is listed again after it.
func (k *jobKind) takeLocked(n int) (queues []*queueWork) {
	for len(queues) < n && k.due.Len() > 0 {
		q, _, _ := k.due.Next()
		k.due.Take(1)
		if q.listed = false; q.running == 0 {
			queues = append(queues, q)
		}
	}
	return queues
}

// closeLocked returns all waiting calls to the shared statements.
func (l *JobLanes) closeLocked() {
	for _, kind := range l.kinds {
		kind.takeLocked(kind.due.Len())
	}
	for _, q := range l.queues {
		q.kinds = nil
		l.updateLocked(q)
	}
	for _, kind := range l.kinds {
		kind.leaveLanesLocked()
	}
}

func (p *Call[In, Out]) isJob() bool { return p.queue.Queue != 0 }

func (c *Combiner[In, Out, K]) usesJobLaneLocked(p *Call[In, Out]) bool {
	return p.isJob() && c.Jobs.governor.Enabled() && !c.isIsolatedLocked(p.tenant)
}

func (c *Combiner[In, Out, K]) waitForJobLaneLocked(p *Call[In, Out]) {
	q := c.Jobs.queueLocked(p.tenant, p.queue)
	if c.jobs[q] == nil {
		q.kinds = append(q.kinds, c.jobKind)
	}
	c.jobs[q] = append(c.jobs[q], p)
	c.waitingJobs++
	c.Jobs.updateLocked(q)
}

func (c *Combiner[In, Out, K]) openJobLanesLocked() {
	if c.Jobs != nil && c.Jobs.governor.Enabled() {
		c.Jobs.openLocked()
	}
}

func (c *Combiner[In, Out, K]) inFlightLocked() int { return c.inFlight }

func (c *Combiner[In, Out, K]) startLaneLocked(queues []*queueWork) {
	var batch []*Call[In, Out]
	for _, q := range queues {
		calls := c.jobs[q]
		n := min(len(calls), max(c.Max/len(queues), 1))
		if q.kinds = q.kinds[1:]; n < len(calls) {
			c.jobs[q], q.kinds = calls[n:], append(q.kinds, c.jobKind)
		} else {
			delete(c.jobs, q)
		}
		c.waitingJobs -= n
		for _, p := range calls[:n] {
			batch = c.addOrIsolateLocked(batch, p)
		}
	}
	c.holdQueuesLocked(batch)
	for _, q := range queues {
		c.Jobs.updateLocked(q)
	}
	go c.runStatement(batch, true)
}

func (c *Combiner[In, Out, K]) leaveLanesLocked() {
	for _, calls := range c.jobs {
		for _, p := range calls {
			c.makeReadyLocked(p)
		}
	}
	clear(c.jobs)
	c.waitingJobs = 0
	c.resumeLocked()
}

// holdQueuesLocked keeps lanes away from the job queues of a statement that is about to run.
func (c *Combiner[In, Out, K]) holdQueuesLocked(batch []*Call[In, Out]) {
	for _, p := range batch {
		if p.isJob() {
			p.held = c.Jobs.queueLocked(p.tenant, p.queue)
			p.held.running++
		}
	}
}

// releaseQueuesLocked undoes holdQueuesLocked, and reports the statement to the governor.
func (c *Combiner[In, Out, K]) releaseQueuesLocked(batch []*Call[In, Out], took time.Duration, inLane bool) {
	first := slices.IndexFunc(batch, (*Call[In, Out]).isJob)
	s := lanes.JobStatement{Took: took, InLane: inLane}
	for _, p := range batch {
		if !p.isJob() {
			continue
		}
		p.held.running--
		c.Jobs.updateLocked(p.held)
		s.SeveralQueues = s.SeveralQueues || p.held != batch[first].held
		if !p.locked && p.Err == nil {
			s.Calls++
		}
	}
	if s.Calls == 0 {
		return
	}
	enabled := c.Jobs.governor.Enabled()
	if c.Jobs.governor.Done(time.Now(), s); enabled && !c.Jobs.governor.Enabled() {
		c.Jobs.closeLocked()
	}
}
