package fair

import (
	"sync"
	"time"
)

// Places is a fair semaphore. When all its slots are taken, waiters are admitted by priority class, and within a class
// round-robin by owner. Use NewPlaces. Safe for concurrent use.
type Places[K comparable] struct {
	mu      sync.Mutex // guards all below
	free    int
	classes []waitQueue[K]
}

// waitQueue holds the waiters of one class.
type waitQueue[K comparable] struct {
	queue  *Queue[K, *waiter[K]]
	budget *Budget[K]
}

// waiter is a caller of Enter. A canceled waiter stays queued, and is skipped when its turn comes.
type waiter[K comparable] struct {
	owner    K
	granted  chan struct{} // closed when the waiter gets a slot
	canceled bool
}

// PlacesStats describes a semaphore. A canceled waiter counts as waiting until it is skipped.
type PlacesStats struct {
	Free            int
	Waiting, Owners int    // waiters, and their distinct owners
	Refused, Turns  uint64 // totals; Turns counts switches from one owner to another
}

// NewPlaces returns a semaphore of n slots with strict priority classes, of which class 0 is the highest. Each class holds
// up to maxWaiters, shared among the owners by Budget's rule. For weigh, see New.
func NewPlaces[K comparable](n, classes int, maxWaiters int64, weigh func(K) Weight) *Places[K] {
	p := &Places[K]{free: n}
	for range classes {
		p.classes = append(p.classes, waitQueue[K]{New(1, func(*waiter[K]) int64 { return 1 }, weigh), NewBudget[K](maxWaiters)})
	}
	return p
}

// Enter acquires a slot, waiting for at most timeout or until quit, which may be nil, is closed. It fails at once if the
// owner has too many waiters. If it reports true, the caller must call Leave.
func (p *Places[K]) Enter(owner K, class int, timeout time.Duration, quit <-chan struct{}) bool {
	p.mu.Lock()
	if p.free > 0 { // a free slot implies that there are no waiters
		p.free--
		p.mu.Unlock()
		return true
	}
	c := &p.classes[class]
	if !c.budget.Hold(owner, 1) {
		p.mu.Unlock()
		return false
	}
	v := &waiter[K]{owner: owner, granted: make(chan struct{})}
	c.queue.Push(owner, v)
	p.mu.Unlock()

	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-v.granted:
		return true
	case <-timer.C:
	case <-quit:
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-v.granted: // granted at the last moment
		return true
	default:
		v.canceled = true
		return false
	}
}

// Leave releases a slot to the next waiter.
func (p *Places[K]) Leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range p.classes {
		if p.classes[i].admit() {
			return
		}
	}
	p.free++
}

// admit grants a slot to the next waiter. It reports false if the class has none.
func (c *waitQueue[K]) admit() bool {
	for {
		v, _, ok := c.queue.Next()
		if !ok {
			return false
		}
		cost := int64(1)
		if v.canceled {
			cost = 0
		}
		c.queue.Take(cost)
		c.budget.Release(v.owner, 1)
		if !v.canceled {
			close(v.granted)
			return true
		}
	}
}

// Stats returns the sums over all classes.
func (p *Places[K]) Stats() PlacesStats {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := PlacesStats{Free: p.free}
	for _, c := range p.classes {
		s.Waiting += int(c.budget.Used())
		s.Owners += c.budget.Owners()
		s.Refused += c.budget.Refused()
		s.Turns += c.queue.Turns()
	}
	return s
}
