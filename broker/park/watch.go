package park

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
)

// Watch waits for changes to partitions without reserving them, for readers that take no lease. One goroutine owns it and
// must call Leave. Any notification after Registry.Watch ends the next Wait.
type Watch struct {
	reg       *Registry
	tenant    uuid.UUID
	at        []watched
	displaced atomic.Bool
	changedC  chan struct{} // capacity 1

	mu      sync.Mutex // guards the fields below; locked after a queueState's mutex
	changed map[int64]struct{}
	all     bool // any partition may have changed
}

// maxChanged bounds the partitions that a watch remembers. Beyond it, all count as changed.
const maxChanged = 4096

// Interest is a partition of a queue; Partition 0 means any, for one that does not exist yet.
type Interest struct {
	Queue     string
	Partition int64
}

type watched struct {
	queue     *queueState
	partition int64
}

// Watch begins to watch partitions of a tenant.
func (reg *Registry) Watch(tenant uuid.UUID, interests []Interest) *Watch {
	w := &Watch{reg: reg, tenant: tenant, changedC: make(chan struct{}, 1)}
	for _, in := range interests {
		for {
			b := reg.findOrCreate(queueKey{tenant, in.Queue})
			b.mu.Lock()
			if b.dead {
				b.mu.Unlock()
				continue
			}
			if _, has := b.watched[in.Partition][w]; !has {
				if b.watched == nil {
					b.watched = map[int64]map[*Watch]struct{}{}
				}
				if b.watched[in.Partition] == nil {
					b.watched[in.Partition] = map[*Watch]struct{}{}
				}
				b.watched[in.Partition][w] = struct{}{}
				w.at = append(w.at, watched{b, in.Partition})
			}
			b.mu.Unlock()
			break
		}
	}
	return w
}

// Wait blocks until a watched partition changes, the time until passes, gone is closed or the registry drains. gone may
// be nil.
func (w *Watch) Wait(until time.Time, gone <-chan struct{}) Wake {
	if w.reg.draining.Load() {
		return Drained
	}
	if !w.reg.waits.enter(w.tenant, w) {
		return Full
	}
	defer w.reg.waits.leave(w)
	t := time.NewTimer(time.Until(until))
	defer t.Stop()
	select {
	case <-w.changedC:
		if w.reg.draining.Load() {
			return Drained
		}
		if w.displaced.Swap(false) {
			return Full
		}
		return Ready
	case <-t.C:
		return Deadline
	case <-gone:
		return Gone
	}
}

// Changed returns the partitions with new messages since the last call, or reports that any may have changed.
func (w *Watch) Changed() (partitions map[int64]struct{}, all bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	partitions, all = w.changed, w.all
	w.changed, w.all = nil, false
	return partitions, all
}

// notify records that a partition has changed, or with 0 that any may have, and ends the next Wait.
func (w *Watch) notify(partition int64) {
	w.mu.Lock()
	switch {
	case partition == 0 || len(w.changed) == maxChanged:
		w.all = true
	case w.changed == nil:
		w.changed = map[int64]struct{}{partition: {}}
	default:
		w.changed[partition] = struct{}{}
	}
	w.mu.Unlock()
	select {
	case w.changedC <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// Leave ends the watch.
func (w *Watch) Leave() {
	for _, at := range w.at {
		at.queue.mu.Lock()
		set := at.queue.watched[at.partition]
		delete(set, w)
		if len(set) == 0 {
			delete(at.queue.watched, at.partition)
		}
		at.queue.mu.Unlock()
	}
	w.at = nil
}

// wakeWatchesLocked notifies the watches of a partition, or with 0 all watches of the queue.
func (b *queueState) wakeWatchesLocked(partition int64) {
	if len(b.watched) == 0 {
		return
	}
	wake := func(set map[*Watch]struct{}) {
		for w := range set {
			w.notify(partition)
		}
	}
	if partition == 0 {
		for _, set := range b.watched {
			wake(set)
		}
		return
	}
	wake(b.watched[partition])
	wake(b.watched[0])
}
