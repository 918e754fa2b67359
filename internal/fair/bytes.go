package fair

import (
	"slices"
	"sync"
	"time"
)

// Bytes is a weighted semaphore shared fairly among owners. Use NewBytes. Safe for concurrent use.
//
// An owner with more than a sixteenth of the limit gets more only if it then holds no more than stays free (alone, half
// of the limit) and no owner below that mark is waiting. Waiting owners are served round-robin, an owner's requests in
// order. Small requests (up to a 128th of the limit) do not wait behind large ones: they queue separately, have an eighth
// of the limit to themselves, and may take their owner to twice what is free. A request counts as at most a quarter of
// the limit, so that one of any size can be served.
type Bytes[K comparable] struct {
	limit int64

	mu      sync.Mutex // guards all below
	used    int64
	held    map[K]int64
	waiters map[byteQueue[K]][]*byteWaiter
	order   []byteQueue[K] // the keys of waiters, least recently served first
	refused uint64
	turns   uint64
}

type byteQueue[K comparable] struct {
	owner K
	small bool
}

type byteWaiter struct {
	size    int64
	granted chan struct{}
}

// NewBytes returns a semaphore of limit bytes.
func NewBytes[K comparable](limit int64) *Bytes[K] {
	return &Bytes[K]{limit: limit, held: map[K]int64{}, waiters: map[byteQueue[K]][]*byteWaiter{}}
}

// TryAcquire takes size bytes if that needs no wait.
func (b *Bytes[K]) TryAcquire(owner K, size int64) bool {
	q := b.queueOf(owner, size)
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.waiters[q]) == 0 && b.takeLocked(q, size)
}

// Acquire waits for size bytes, for at most wait or until quit is closed, and reports whether it got them.
func (b *Bytes[K]) Acquire(owner K, size int64, wait time.Duration, quit <-chan struct{}) bool {
	q := b.queueOf(owner, size)
	b.mu.Lock()
	if len(b.waiters[q]) == 0 {
		if b.takeLocked(q, size) {
			b.mu.Unlock()
			return true
		}
		b.order = append(b.order, q)
	}
	w := &byteWaiter{size, make(chan struct{})}
	b.waiters[q] = append(b.waiters[q], w)
	b.mu.Unlock()

	select {
	case <-w.granted:
		return true
	case <-time.After(wait):
	case <-quit:
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.Index(b.waiters[q], w)
	if i < 0 {
		return true // granted at the last moment
	}
	b.waiters[q] = slices.Delete(b.waiters[q], i, i+1)
	b.refused++
	b.grantLocked()
	return false
}

// Resize changes an acquired size without waiting, even beyond the limit. A new size of 0 releases it.
func (b *Bytes[K]) Resize(owner K, from, to int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addLocked(owner, b.cost(to)-b.cost(from))
	b.grantLocked()
}

// Stats returns the free bytes and the waiters. Refused counts the waits that failed, Turns those that succeeded.
func (b *Bytes[K]) Stats() SemaphoreStats {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := SemaphoreStats{Free: int(b.limit - b.used), Refused: b.refused, Turns: b.turns}
	for q, waiters := range b.waiters {
		s.Waiting += len(waiters)
		if q.small || b.waiters[byteQueue[K]{q.owner, true}] == nil {
			s.Owners++
		}
	}
	return s
}

func (b *Bytes[K]) queueOf(owner K, size int64) byteQueue[K] {
	return byteQueue[K]{owner, size <= b.limit/128}
}

func (b *Bytes[K]) cost(size int64) int64 { return min(size, b.limit/4) }

func (b *Bytes[K]) takeLocked(q byteQueue[K], size int64) bool {
	cost := b.cost(size)
	own, free := b.held[q.owner]+cost, b.limit-b.used-cost
	var fits bool
	switch light := b.lightLocked(q); {
	case q.small:
		fits = free >= 0 && (light || own <= 2*free)
	case free >= b.limit/8:
		fits = light || own <= free && !slices.ContainsFunc(b.order, b.starvingLocked)
	}
	if fits {
		b.addLocked(q.owner, cost)
	}
	return fits
}

func (b *Bytes[K]) lightLocked(q byteQueue[K]) bool { return b.held[q.owner] <= b.limit/16 }

func (b *Bytes[K]) starvingLocked(q byteQueue[K]) bool {
	return len(b.waiters[q]) > 0 && b.lightLocked(q)
}

func (b *Bytes[K]) addLocked(owner K, cost int64) {
	b.used += cost
	if b.held[owner] += cost; b.held[owner] == 0 {
		delete(b.held, owner)
	}
}

// grantLocked serves the waiters that fit. A queue that is served moves to the end of the order.
func (b *Bytes[K]) grantLocked() {
	for i := 0; i < len(b.order); {
		q := b.order[i]
		switch waiters := b.waiters[q]; {
		case len(waiters) == 0:
			delete(b.waiters, q)
			b.order = slices.Delete(b.order, i, i+1)
		case b.takeLocked(q, waiters[0].size):
			close(waiters[0].granted)
			b.waiters[q] = waiters[1:]
			b.order = append(slices.Delete(b.order, i, i+1), q)
			b.turns++
		default:
			i++
		}
	}
}
