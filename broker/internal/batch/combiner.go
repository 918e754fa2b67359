// Package batch merges concurrent calls into shared database statements, scheduled fairly between tenants.
package batch

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/tracing"
	"github.com/queengate/queengate/wire"
)

// Combiner lets concurrent calls share one statement and one commit: calls that come while a bundle is in flight form
// the next one, so bundles grow with load and a lone call goes out at once, in its caller's goroutine. Use newCombiner.
//
// A bundle is filled from the tenants in turn, by their weights (package fair), and a tenant may have a share of the calls that wait: beyond
// it its calls are refused. One bundle is in flight; a second goes out only when the first is slow, since more of them
// would fragment the bundles (targets.md 2). Calls that share a key never travel in one bundle and keep their order.
type Combiner[In, Out any, K comparable] struct {
	Config[In, Out, K]

	mu       sync.Mutex // guards all below
	budget   *fair.Budget[uuid.UUID]
	ready    *fair.Queue[uuid.UUID, *call[In, Out]] // calls for the next bundle
	blocked  int                                    // calls that wait for one of the same key to leave first
	last     map[K]*call[In, Out]                   // of the calls that wait, the latest with the key
	inFlight int
	started  time.Time     // of the last flight
	avgTime  time.Duration // moving average of a flight
	timer    *time.Timer   // looks whether a second flight is due; nil when not armed
}

// Config says what a combiner combines.
type Config[In, Out any, K comparable] struct {
	Name    string                    // of the round trip, in traces
	Run     func([]In) ([]Out, error) // the outputs answer the inputs in order
	Keys    func(In, func(K))
	Cost    func(In) int64                   // at least 1: what the call takes of its tenant's turns of callQuantum
	Items   func(In) int                     // of a call, for traces
	Max     int                              // calls per bundle
	Observe func(items int, d time.Duration) // observes a flight
}

type call[In, Out any] struct {
	In   In
	Out  Out
	Err  error
	done *sync.WaitGroup
	span tracing.Span // of the request that makes the call

	tenant uuid.UUID
	waits  int              // for how many calls that share a key with it
	next   []*call[In, Out] // those that wait for this one, once per key
}

// MaxInFlight and slowFlight say when a second bundle goes out beside the first.
const (
	MaxInFlight = 2
	slowBatch   = 2 * time.Millisecond
)

const (
	// callQuantum is what a tenant may spend per turn, in the unit of bundling.cost: a bundle has many turns.
	callQuantum = 8
	// maxPendingCalls bounds the calls without an answer, shared by fair.Budget's rule.
	maxPendingCalls = 1 << 17
)

func NewCombiner[In, Out any, K comparable](b Config[In, Out, K], weigh func(uuid.UUID) fair.Weight) *Combiner[In, Out, K] {
	return &Combiner[In, Out, K]{
		Config: b,
		budget: fair.NewBudget[uuid.UUID](maxPendingCalls),
		ready:  fair.New[uuid.UUID](callQuantum, func(p *call[In, Out]) int64 { return b.Cost(p.In) }, weigh),
		last:   map[K]*call[In, Out]{},
	}
}

// do runs ins of one tenant, together where their keys allow it, and waits for all of them. When too many calls of the
// tenant are waiting, each of ins has the error wire.BrokerOverloaded and none was run.
func (c *Combiner[In, Out, K]) Do(span tracing.Span, tenant uuid.UUID, ins ...In) []call[In, Out] {
	if len(ins) == 0 {
		return nil
	}
	calls := make([]call[In, Out], len(ins))
	var done sync.WaitGroup
	done.Add(len(ins))
	for i, in := range ins {
		calls[i] = call[In, Out]{In: in, done: &done, span: span, tenant: tenant}
	}
	c.mu.Lock()
	if !c.budget.Hold(tenant, int64(len(ins))) {
		c.mu.Unlock()
		for i := range calls {
			calls[i].Err = &wire.Error{Code: wire.BrokerOverloaded, RetryAfter: time.Second, Outcome: wire.OutcomeNone}
		}
		return calls
	}
	var mine []*call[In, Out]
	if c.inFlight == 0 && len(calls) == 1 { // nothing waits while nothing flies
		c.startLocked()
		mine = []*call[In, Out]{&calls[0]}
	} else {
		for i := range calls {
			c.enqueueLocked(&calls[i])
		}
		if c.inFlight == 0 {
			mine = c.takeBatchLocked()
		} else {
			c.scheduleLocked()
		}
	}
	c.mu.Unlock()
	if mine != nil {
		c.runBatch(mine)
	}
	done.Wait()
	return calls
}

// Backlog counts the calls without an answer.
func (c *Combiner[In, Out, K]) Backlog() Backlog {
	c.mu.Lock()
	defer c.mu.Unlock()
	return Backlog{int(c.budget.Used()), c.budget.Owners(), c.budget.Refused(), c.ready.Turns()}
}

// Waiting returns the number of calls that wait for the next bundle.
func (c *Combiner[In, Out, K]) Waiting() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ready.Len() + c.blocked
}

// enqueueLocked lets a call wait for the next bundle, or for the calls that share a key with it to leave before.
func (c *Combiner[In, Out, K]) enqueueLocked(p *call[In, Out]) {
	c.Keys(p.In, func(k K) {
		if before := c.last[k]; before != nil && before != p {
			before.next = append(before.next, p)
			p.waits++
		}
		c.last[k] = p
	})
	if p.waits > 0 {
		c.blocked++
		return
	}
	c.ready.Push(p.tenant, p)
}

// unblockLocked lets those go on that waited for a call which has left, in the bundle after its own.
func (c *Combiner[In, Out, K]) unblockLocked(p *call[In, Out]) {
	c.Keys(p.In, func(k K) {
		if c.last[k] == p {
			delete(c.last, k)
		}
	})
	for _, n := range p.next {
		if n.waits--; n.waits == 0 {
			c.blocked--
			c.ready.Push(n.tenant, n)
		}
	}
	p.next = nil
}

// takeBatchLocked takes the next bundle off the calls that wait and counts its flight.
func (c *Combiner[In, Out, K]) takeBatchLocked() []*call[In, Out] {
	c.startLocked()
	batch := make([]*call[In, Out], 0, min(c.ready.Len(), c.Max))
	for len(batch) < c.Max {
		p, _, ok := c.ready.Next()
		if !ok {
			break
		}
		c.ready.Take(c.Cost(p.In))
		batch = append(batch, p)
	}
	for _, p := range batch {
		c.unblockLocked(p)
	}
	return batch
}

func (c *Combiner[In, Out, K]) startLocked() {
	c.inFlight++
	c.started = time.Now()
}

// scheduleLocked sends a second bundle when the first has been out for long, or sees to it that somebody looks then.
func (c *Combiner[In, Out, K]) scheduleLocked() {
	if c.ready.Len() == 0 || c.inFlight >= MaxInFlight {
		return
	}
	wait := time.Until(c.started.Add(max(slowBatch, 2*c.avgTime)))
	if wait <= 0 {
		go c.runBatch(c.takeBatchLocked())
		return
	}
	if c.timer == nil {
		c.timer = time.AfterFunc(wait, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.timer = nil
			c.scheduleLocked()
		})
	}
}

func (c *Combiner[In, Out, K]) runBatch(batch []*call[In, Out]) {
	begin := time.Now()
	c.bisect(batch)
	took := time.Since(begin)
	c.mu.Lock()
	c.inFlight--
	c.avgTime += (took - c.avgTime) / 8
	for _, p := range batch {
		c.budget.Release(p.tenant, 1)
	}
	if c.ready.Len() > 0 && c.inFlight < MaxInFlight {
		go c.runBatch(c.takeBatchLocked())
	}
	c.mu.Unlock()
	c.Observe(len(batch), took)
	for _, p := range batch {
		p.done.Done()
	}
}

// bisect runs a bundle; when an error is the fault of one of its calls, halves are run again until only that call
// has it.
func (c *Combiner[In, Out, K]) bisect(batch []*call[In, Out]) {
	err := c.try(batch)
	if err == nil {
		return
	}
	if len(batch) == 1 || !splittable(err) {
		for _, p := range batch {
			p.Err = err
		}
		return
	}
	half := len(batch) / 2
	c.bisect(batch[:half])
	c.bisect(batch[half:])
}

func (c *Combiner[In, Out, K]) try(batch []*call[In, Out]) (err error) {
	var trip tracing.Trip
	began := time.Now()
	defer func() {
		if p := recover(); p != nil {
			err = &panicError{p}
		}
		if !trip.Empty() {
			trip.End(c.Name, began, c.cargo(batch), TraceCode(err))
		}
	}()
	ins := make([]In, len(batch))
	for i, p := range batch {
		ins[i] = p.In
		trip.Board(p.span)
	}
	outs, err := c.Run(ins)
	if err != nil {
		return err
	}
	if len(outs) != len(ins) {
		return fmt.Errorf("bundle of %d calls has %d answers", len(ins), len(outs))
	}
	for i, p := range batch {
		p.Out = outs[i]
	}
	return nil
}

// panicError carries a panic of a bundle to all who travelled in it; the barrier of each request then sees an error.
type panicError struct{ value any }

func (e *panicError) Error() string { return fmt.Sprintf("panic in a bundle: %v", e.value) }

// splittable reports that nothing of the bundle was committed and that the database is there: some call is at fault.
func splittable(err error) bool {
	var e *wire.Error
	return errors.As(err, &e) && e.Code != wire.DatabaseUnavailable && e.Outcome != wire.OutcomeUnknown
}

// cargo counts what a bundle carries, for traces.
func (c *Combiner[In, Out, K]) cargo(batch []*call[In, Out]) tracing.Cargo {
	all := tracing.Cargo{Requests: len(batch)}
	for _, p := range batch {
		all.Items += c.Items(p.In)
	}
	return all
}

// Backlog is what waits of one class of work, as a scrape shows it.
type Backlog struct {
	Pending, Tenants int    // calls, and whose they are
	Refused, Turns   uint64 // since the start; turns: how often the turn passed from one tenant to another
}

// TraceCode names an error in a trace, by its code: its text may quote what is nobody's business.
func TraceCode(err error) string {
	if err == nil {
		return ""
	}
	return string(wire.AsError(err).Code)
}
