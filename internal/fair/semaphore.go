package fair

import (
	"sync"
	"time"
)

// Semaphore is a fair semaphore. When all its slots are taken, waiters are admitted by priority class, and within a class
// round-robin by owner. Use NewSemaphore. Safe for concurrent use.
type Semaphore[K comparable] struct {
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

// SemaphoreStats describes a semaphore. A canceled waiter counts as waiting until it is skipped.
type SemaphoreStats struct {
	Free            int
	Waiting, Owners int    // waiters, and their distinct owners
	Refused, Turns  uint64 // totals; Turns counts switches from one owner to another
}

// NewSemaphore returns a semaphore of n slots with strict priority classes, of which class 0 is the highest. Each class holds
// up to maxWaiters, shared among the owners by Budget's rule. For weigh, see New.
func NewSemaphore[K comparable](n, classes int, maxWaiters int64, weigh func(K) Weight) *Semaphore[K] {
	s := &Semaphore[K]{free: n}
	for range classes {
		s.classes = append(s.classes, waitQueue[K]{New(1, func(*waiter[K]) int64 { return 1 }, weigh), NewBudget[K](maxWaiters)})
	}
	return s
}

// Enter acquires a slot, waiting for at most timeout or until quit, which may be nil, is closed. It fails at once if the
// owner has too many waiters. If it reports true, the caller must call Leave.
func (s *Semaphore[K]) Enter(owner K, class int, timeout time.Duration, quit <-chan struct{}) bool {
	s.mu.Lock()
	if s.free > 0 { // a free slot implies that there are no waiters
		s.free--
		s.mu.Unlock()
		return true
	}
	c := &s.classes[class]
	if !c.budget.Hold(owner, 1) {
		s.mu.Unlock()
		return false
	}
	v := &waiter[K]{owner: owner, granted: make(chan struct{})}
	c.queue.Push(owner, v)
	s.mu.Unlock()

	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-v.granted:
		return true
	case <-timer.C:
	case <-quit:
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-v.granted: // granted at the last moment
		return true
	default:
		v.canceled = true
		return false
	}
}

// Leave releases a slot to the next waiter.
func (s *Semaphore[K]) Leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.classes {
		if s.classes[i].admit() {
			return
		}
	}
	s.free++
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
func (s *Semaphore[K]) Stats() SemaphoreStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	stats := SemaphoreStats{Free: s.free}
	for _, c := range s.classes {
		stats.Waiting += int(c.budget.Used())
		stats.Owners += c.budget.Owners()
		stats.Refused += c.budget.Refused()
		stats.Turns += c.queue.Turns()
	}
	return stats
}
