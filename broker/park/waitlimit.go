package park

import (
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
)

// waiting is a Waiter or a Watch.
type waiting interface {
	// displace ends its wait with Full. It is called without a lock, so the wait may have ended already.
	displace()
}

// waitLimit bounds the waits of all tenants.
type waitLimit struct {
	max   int64
	count atomic.Int64 // includes Hold and Rest, which are never refused or displaced

	mu           sync.Mutex // guards displaceable; locked after a queueState's mutex
	displaceable *fair.Map[uuid.UUID, waiting, struct{}]
}

// enter counts a wait, and reports whether it may begin. At the limit it displaces the oldest wait of a tenant that has more.
func (l *waitLimit) enter(tenant uuid.UUID, w waiting) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.count.Load() >= l.max {
		other, ok := l.displaceable.Displace(tenant)
		if !ok {
			return false
		}
		go other.displace() // the caller may hold another queue's mutex
	}
	l.count.Add(1)
	l.displaceable.Put(tenant, w, struct{}{}, 1)
	return true
}

func (l *waitLimit) leave(w waiting) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.count.Add(-1)
	l.displaceable.Remove(w)
}

func (w *Waiter) displace() {
	w.readySet.queue.mu.Lock()
	defer w.readySet.queue.mu.Unlock()
	if !w.holding {
		w.wakeLocked(Full)
	}
}

func (w *Watch) displace() {
	w.displaced.Store(true)
	w.notify(0)
}
