package client

import (
	"slices"
	"sync"
	"time"
)

// The TypeScript and Python SDKs use the same values.
const (
	// maxBufferWait is how long a prefetched job may wait for a worker.
	maxBufferWait    = 250 * time.Millisecond
	bufferCheckEvery = 25 * time.Millisecond
)

// prefetchBuffer holds leased jobs until a worker is free, or gives them back. See "Prefetching" in docs/design/sdks.md. It is safe
// for concurrent use.
type prefetchBuffer struct {
	estimate *prefetchEstimate
	giveBack func([]*batch) // must not block

	mu       sync.Mutex // guards all below
	jobs     []*batch
	requests []*prefetchRequest // the open ones, oldest first
	coming   int                // the jobs that they ask for
	waiting  []chan *batch      // free workers; there are never more than coming
	checking bool               // a call of check is scheduled
}

// prefetchRequest is the part of a pop that asks for jobs beyond those of free workers.
type prefetchRequest struct {
	jobs     int
	deadline time.Time // for starting them; the response may stay unread for long, so it counts from the request
}

// ask returns a request for up to room jobs, or nil if there is no need. The caller must pass it to receive.
func (p *prefetchBuffer) ask(room int) *prefetchRequest {
	wanted, roundTrip := p.estimate.wanted()
	p.mu.Lock()
	defer p.mu.Unlock()
	r := &prefetchRequest{jobs: min(wanted-p.spareLocked(), room), deadline: time.Now().Add(roundTrip + maxBufferWait)}
	if r.jobs <= 0 {
		return nil
	}
	p.requests = append(p.requests, r)
	p.coming += r.jobs
	p.scheduleCheckLocked()
	return r
}

// receive takes the jobs that a request has brought, if any. r may be nil.
func (p *prefetchBuffer) receive(r *prefetchRequest, jobs []*batch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := slices.Index(p.requests, r)
	if at < 0 { // the buffer has been cleared meanwhile
		p.giveBack(jobs)
		return
	}
	p.requests = slices.Delete(p.requests, at, at+1)
	p.coming -= r.jobs
	startBy := time.Now().Add(min(time.Until(r.deadline), maxBufferWait))
	for _, b := range jobs {
		b.startBy = startBy
	}
	p.jobs = append(p.jobs, jobs...)
	p.serveLocked()
}

// reserve promises a free worker the next job, or returns nil if none is here or on its way. The channel yields nil if that
// job does not arrive.
func (p *prefetchBuffer) reserve() <-chan *batch {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.spareLocked() == 0 {
		return nil
	}
	next := make(chan *batch, 1)
	p.waiting = append(p.waiting, next)
	p.serveLocked()
	return next
}

// clear gives back the buffered jobs, those that are on their way, and also. Prefetching then pauses.
func (p *prefetchBuffer) clear(also ...*batch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clearLocked(also)
}

func (p *prefetchBuffer) clearLocked(also []*batch) {
	p.estimate.pause()
	p.giveBack(append(also, p.jobs...))
	p.jobs, p.requests, p.coming = nil, nil, 0
	p.serveLocked()
}

// spareLocked returns the jobs that no worker has reserved.
func (p *prefetchBuffer) spareLocked() int { return len(p.jobs) + p.coming - len(p.waiting) }

// serveLocked gives jobs to the waiting workers, and dismisses those for which none is coming.
func (p *prefetchBuffer) serveLocked() {
	for len(p.waiting) > 0 && (len(p.jobs) > 0 || len(p.waiting) > p.coming) {
		var next *batch
		if len(p.jobs) > 0 {
			next, p.jobs[0] = p.jobs[0], nil
			p.jobs = p.jobs[1:]
		}
		p.waiting[0] <- next
		p.waiting = p.waiting[1:]
	}
}

func (p *prefetchBuffer) scheduleCheckLocked() {
	if !p.checking && len(p.jobs)+p.coming > 0 {
		p.checking = true
		time.AfterFunc(bufferCheckEvery, p.check)
	}
}

// check clears the buffer if its oldest job or request is overdue.
func (p *prefetchBuffer) check() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.jobs) > 0 && p.jobs[0].overdue() || len(p.requests) > 0 && time.Now().After(p.requests[0].deadline) {
		p.clearLocked(nil)
	}
	p.checking = false
	p.scheduleCheckLocked()
}
