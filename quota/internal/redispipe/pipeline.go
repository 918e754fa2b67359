package redispipe

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// LaneCount is the number of call queues, each with one round trip in flight. A cluster always uses the same one, so its
// calls reach Redis in order.
const LaneCount = 2

// maxPipeline bounds the calls of one round trip, so that a burst does not keep Redis from the other gateways for long.
const maxPipeline = 128

// maxClusters bounds the clusters of one round trip. Each needs a script of its own, which costs far more than a call in a batch.
const maxClusters = 32

// maxQueue bounds the calls waiting in a lane. Beyond it Redis is too slow and counts as unavailable.
const maxQueue = 1 << 15

// ErrUnavailable is the error of calls that were not sent because of an outage.
var ErrUnavailable = errors.New("redis is unavailable")

// Call is one script invocation. The caller sets the inputs and the pipeline sets the reply.
type Call struct {
	Script *redis.Script
	Keys   []string
	Args   []any
	Cost   int // how many calls it counts as in a round trip; 0 means one

	// Then, if set, is called when the call has ended.
	Then func(*Call)
	Done chan struct{} // closed when answered; nil unless a request may wait for it

	Numbers []int64  // of scripts that answer with numbers
	Packed  Packed   // of Decide
	Texts   []string // of waitlist.lua
	Err     error
}

// finish notifies the call's owner.
func (x *Call) finish() {
	if x.Then != nil {
		x.Then(x)
	}
	if x.Done != nil {
		close(x.Done)
	}
}

// Pipeline runs calls on Redis. A single call is sent at once from its caller's goroutine; calls that arrive while their
// lane has a round trip in flight share the next one.
//
// After the first failure every call fails at once with ErrUnavailable, until the owner clears Unavailable. Safe for
// concurrent use.
type Pipeline struct {
	connection
	failed      atomic.Pointer[error] // the last failure
	Budget      time.Duration         // for a round trip that a request waits for
	Background  time.Duration         // for any other round trip
	OnOutage    func(error)           // called once per outage
	Unavailable atomic.Bool
	lanes       [LaneCount]lane
	drains      sync.WaitGroup
	Observe     func(calls int, d time.Duration, err error) // called after each round trip
}

type lane struct {
	inBackground atomic.Bool // its latest round trip may take longer than Budget

	mu    sync.Mutex // guards all below
	queue []*Call
	busy  bool // a goroutine is draining the queue
}

// Send queues a call without sending it; follow it with Await or Flush. Calls of one lane execute in order.
func (p *Pipeline) Send(lane byte, x *Call) {
	l := &p.lanes[lane%LaneCount]
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.queue) >= maxQueue {
		p.reject(x, errors.New("too many calls are queued for Redis"))
		return
	}
	l.queue = append(l.queue, x)
}

// reject starts an outage, and ends a call without sending it.
func (p *Pipeline) reject(x *Call, cause error) {
	p.Fail(cause)
	x.Err = ErrUnavailable
	p.drains.Go(x.finish) // the caller may hold a lock that Then needs
}

// Queued returns how many calls wait for a lane's next round trip.
func (p *Pipeline) Queued(lane byte) int {
	l := &p.lanes[lane%LaneCount]
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.queue)
}

// Wait blocks until all background round trips have ended.
func (p *Pipeline) Wait() { p.drains.Wait() }

// Await blocks until the call has ended. If the lane is idle the caller makes one round trip itself.
func (p *Pipeline) Await(lane byte, x *Call) {
	l := &p.lanes[lane%LaneCount]
	if l.enter() {
		p.roundTrip(l)
		if !l.leave() {
			p.drains.Go(func() { p.drain(l) })
		}
	} else if l.inBackground.Load() {
		defer time.AfterFunc(p.Budget, func() { p.giveUp(l, x) }).Stop()
	}
	<-x.Done
}

// giveUp rejects a call that has waited for Budget, if it is still behind a background round trip.
func (p *Pipeline) giveUp(l *lane, x *Call) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at := slices.Index(l.queue, x); at >= 0 && l.inBackground.Load() {
		l.queue = slices.Delete(l.queue, at, at+1)
		p.reject(x, context.DeadlineExceeded)
	}
}

// Flush adds calls to a lane's queue, and sends the queue in the background.
func (p *Pipeline) Flush(lane byte, calls ...*Call) {
	for _, x := range calls {
		p.Send(lane, x)
	}
	l := &p.lanes[lane%LaneCount]
	if l.enter() {
		p.drains.Go(func() { p.drain(l) })
	}
}

// enter claims the lane for the caller. It returns false if the lane is busy or empty.
func (l *lane) enter() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.busy || len(l.queue) == 0 {
		return false
	}
	l.busy = true
	return true
}

// leave releases the lane, unless more calls have been queued. It reports whether it did.
func (l *lane) leave() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.busy = len(l.queue) > 0
	return !l.busy
}

// drain makes round trips until a lane that the caller has entered is empty.
func (p *Pipeline) drain(l *lane) {
	for !l.leave() {
		p.roundTrip(l)
	}
}

// roundTrip makes one round trip for the head of the queue.
func (p *Pipeline) roundTrip(l *lane) {
	l.mu.Lock()
	n, clusters := 0, map[string]bool{}
	for room := maxPipeline; n < len(l.queue) && room > 0 && len(clusters) < maxClusters; n++ {
		clusters[HashTag(l.queue[n].Keys[0])] = true
		room -= max(1, l.queue[n].Cost)
	}
	timeout := p.Background
	if slices.ContainsFunc(l.queue, func(x *Call) bool { return x.Done != nil }) { // a request waits for earlier round trips too
		timeout = p.Budget
	}
	l.inBackground.Store(timeout > p.Budget)
	calls := slices.Clone(l.queue[:n])
	l.queue = slices.Delete(l.queue, 0, n)
	l.mu.Unlock()

	began := time.Now()
	err := p.exchange(calls, timeout)
	p.Observe(len(calls), time.Since(began), err)
	if err != nil {
		p.Fail(err)
	}
	for _, x := range calls {
		x.finish()
	}
}

// exchange executes the calls in one round trip, or two if Redis lacks a script. It returns the first error.
func (p *Pipeline) exchange(calls []*Call, timeout time.Duration) error {
	if p.Unavailable.Load() {
		setError(calls, ErrUnavailable)
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if unknown := p.round(ctx, calls, (*redis.Script).EvalSha); len(unknown) > 0 {
		p.round(ctx, unknown, (*redis.Script).Eval)
	}
	for _, x := range calls {
		if x.Err != nil {
			return x.Err
		}
	}
	return nil
}

type evalFunc func(*redis.Script, context.Context, redis.Scripter, []string, ...any) *redis.Cmd

// round sends the calls with EVAL or EVALSHA. It returns those that got NOSCRIPT and so had no effect.
func (p *Pipeline) round(ctx context.Context, calls []*Call, eval evalFunc) (unknown []*Call) {
	pipeline := p.Client().Pipeline()
	runs := batchesOf(calls)
	replies := make([]*redis.Cmd, len(runs))
	for i, r := range runs {
		replies[i] = eval(r[0].Script, ctx, pipeline, r[0].Keys, r.args()...)
	}
	_, _ = pipeline.Exec(ctx) // every command has its own error
	for i, r := range runs {
		err := r.distribute(replies[i])
		if err == nil {
			continue
		}
		if redis.HasErrorPrefix(err, "NOSCRIPT") {
			unknown = append(unknown, r...)
		}
		setError(r, fmt.Errorf("run Redis script: %w", err))
	}
	return unknown
}

func setError(calls []*Call, err error) {
	for _, x := range calls {
		x.Err = err
	}
}

// Fail marks Redis as unavailable.
func (p *Pipeline) Fail(err error) {
	p.failed.Store(&err)
	if !p.Unavailable.Swap(true) {
		p.OnOutage(err)
	}
}

// Failure returns the last failure, or nil.
func (p *Pipeline) Failure() error {
	if err := p.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// Close waits for what is in flight and closes the connections.
func (p *Pipeline) Close() error {
	p.drains.Wait()
	err := p.client.Close()
	if client := p.detected.Load(); client != nil {
		err = errors.Join(err, (*client).Close())
	}
	return err
}
