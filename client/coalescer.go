package client

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// The TypeScript and Python SDKs use the same values.
const (
	// coalesceHold is how long a request keeps later calls waiting at most, however distant or stalled it is.
	coalesceHold = 5 * time.Millisecond
	// maxCoalescedPushes is half the smallest burst of a built-in plan.
	maxCoalescedPushes = 50
	// aloneAfterRefusal is how long calls go alone after a shared request was too large.
	aloneAfterRefusal = 10 * time.Second
)

// coalescer combines concurrent calls into requests. A call is sent at once, unless a request younger than coalesceHold is
// under way. The calls that arrive meanwhile share the next request.
type coalescer[T any] struct {
	send    func([]T)     // runs in a goroutine of its own
	spacing time.Duration // if set, each request holds later calls for so long, however soon it ends

	mu      sync.Mutex // guards all below
	limit   int        // of calls in one request
	waiting []T
	held    bool // a young request is under way, or about to start
}

func (c *coalescer[T]) add(calls ...T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, call := range calls {
		if c.waiting = append(c.waiting, call); len(c.waiting) >= c.limit {
			go c.send(c.waiting)
			c.waiting = nil
		}
	}
	if len(c.waiting) > 0 && !c.held {
		c.held = true
		go c.drain()
	}
}

func (c *coalescer[T]) setLimit(calls int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.limit = calls
}

// drain sends one request after the other until no call waits. If one takes too long, another goroutine takes over.
func (c *coalescer[T]) drain() {
	for {
		runtime.Gosched() // lets the callers that are already runnable join
		c.mu.Lock()
		calls := c.waiting
		c.waiting, c.held = nil, len(calls) > 0
		c.mu.Unlock()
		if len(calls) == 0 {
			return
		}
		if c.spacing > 0 {
			time.AfterFunc(c.spacing, c.drain)
			c.send(calls)
			return
		}
		takeover := time.AfterFunc(coalesceHold, c.drain)
		if c.send(calls); !takeover.Stop() {
			return
		}
	}
}

// cooldown is a flag that clears itself after a time. It is safe for concurrent use.
type cooldown struct{ until atomic.Pointer[time.Time] }

func (c *cooldown) start(d time.Duration) { c.until.Store(new(time.Now().Add(d))) }

// tryStart starts the cooldown unless it is active, and reports whether it did.
func (c *cooldown) tryStart(d time.Duration) bool {
	until := c.until.Load()
	return !c.active() && c.until.CompareAndSwap(until, new(time.Now().Add(d)))
}

func (c *cooldown) active() bool {
	until := c.until.Load()
	return until != nil && time.Now().Before(*until)
}
