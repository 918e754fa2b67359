package netconn

import (
	"sync"
	"time"
)

// youngRequests holds the requests of this process that have not taken WatchAfter yet.
var youngRequests = newYoungList()

// minSweepPause makes requests of about the same age share a sweep.
const minSweepPause = 10 * time.Millisecond

// youngList starts the watches of requests when they are due. One timer serves them all, because resetting a timer for each
// request could wake a thread. Safe for concurrent use.
type youngList struct {
	mu    sync.Mutex // guards all below
	root  HangUp     // of a ring, oldest first
	timer *time.Timer
	armed bool
}

func newYoungList() *youngList {
	l := &youngList{armed: true}
	l.root.prev, l.root.next = &l.root, &l.root
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timer = time.AfterFunc(WatchAfter, l.sweep)
	return l
}

func (l *youngList) add(h *HangUp) {
	due := time.Since(epoch) + WatchAfter
	l.mu.Lock()
	defer l.mu.Unlock()
	h.due = due
	h.prev, h.next = l.root.prev, &l.root
	h.prev.next, h.next.prev = h, h
	if !l.armed {
		l.armed = true
		l.timer.Reset(WatchAfter)
	}
}

func (l *youngList) remove(h *HangUp) {
	l.mu.Lock()
	defer l.mu.Unlock()
	unlink(h)
}

func unlink(h *HangUp) {
	if h.next != nil {
		h.prev.next, h.next.prev = h.next, h.prev
		h.prev, h.next = nil, nil
	}
}

func (l *youngList) sweep() {
	now := time.Since(epoch)
	for _, h := range l.takeDue(now) {
		h.watchIfDue(now)
	}
}

// takeDue removes the requests that are due, and sets the timer for the others.
func (l *youngList) takeDue(now time.Duration) (due []*HangUp) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for h := l.root.next; h != &l.root && h.due <= now; h = l.root.next {
		unlink(h)
		due = append(due, h)
	}
	l.armed = l.root.next != &l.root
	if l.armed {
		l.timer.Reset(max(l.root.next.due-now, minSweepPause))
	}
	return due
}
