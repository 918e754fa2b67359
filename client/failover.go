package client

import (
	"sync"
	"time"
)

// downTime is how long a URL that failed is asked only when no other is left.
const downTime = 5 * time.Second

// endpoints are the URLs of a client. It keeps to the first as long as that one answers, so that its connections stay
// warm; clients differ in which one they call the first.
type endpoints struct {
	urls []string // without a slash at the end

	mu   sync.Mutex  // guards down
	down []time.Time // until when a URL counts as failing
}

// pick returns the URL to ask next: the first that does not count as failing, else the one that failed longest ago.
func (e *endpoints) pick() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	now, best := time.Now(), 0
	for i, until := range e.down {
		if !now.Before(until) {
			return i
		}
		if until.Before(e.down[best]) {
			best = i
		}
	}
	return best
}

// failed marks a URL and reports whether another one is fit to be asked at once.
func (e *endpoints) failed(i int) (other bool) {
	e.mu.Lock()
	e.down[i] = time.Now().Add(downTime)
	e.mu.Unlock()
	return e.anyUp()
}

// anyUp reports whether some URL does not count as failing.
func (e *endpoints) anyUp() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	for _, until := range e.down {
		if !now.Before(until) {
			return true
		}
	}
	return false
}

func (e *endpoints) answered(i int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.down[i] = time.Time{}
}
