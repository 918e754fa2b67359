package groupcommit

import (
	"runtime"
	"time"

	"github.com/google/uuid"
)

// flushLoop takes bundles and flushes them until stopC closes. The first maxFlushes flushers wake for any push. The others
// wake only to open a lane: if they too raced for the first push after a flush, bundles would be smaller.
func (c *Committer) flushLoop(index int, stopC <-chan struct{}) {
	w := &worker{committer: c, index: index}
	idleC := c.wakeC
	if index >= maxFlushes {
		idleC = c.laneC
	}
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		delay, ok := w.take()
		if ok {
			w.flush()
			// Let the completed requests run first, because they may push again immediately. With 64 producers, this
			// grows bundles from 32 to 40 messages.
			runtime.Gosched()
			continue
		}
		var timeC <-chan time.Time
		if delay > 0 {
			timer.Reset(delay)
			timeC = timer.C
		}
		wakeC := idleC
		if timeC != nil {
			wakeC = nil // new pushes do not shorten the wait for a slow flush
		}
		select {
		case <-wakeC:
		case <-timeC:
		case <-stopC:
			return
		}
	}
}

// take fills the worker with the next bundle. If there is work but it should wait for the flush in flight, take returns
// how long.
func (w *worker) take() (delay time.Duration, ok bool) {
	c := w.committer
	if c.cfg.Paused != nil && c.cfg.Paused() {
		return pausePoll, false
	}
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timed == w {
		c.timed = nil
	}
	if delay, due := w.flushDueLocked(now); !due {
		return delay, false
	}
	size, eligible := c.bundleLimitsLocked()
	bytes := w.fillLocked(size, c.cfg.MaxBundlePartitions, eligible)
	if len(w.batches) == 0 {
		return 0, false
	}
	c.inFlight++
	c.flights[w.index] = flight{now, bytes, w.markDominantLocked()}
	c.openLaneLocked()
	return 0, true
}

// flushDueLocked reports whether the worker may start a flush. If not, delay is when it should ask again; 0 means at the next push.
func (w *worker) flushDueLocked(now time.Time) (delay time.Duration, due bool) {
	c := w.committer
	c.armed = false
	lane := c.laneDueLocked()
	if c.ready.Len() == 0 || c.inFlight >= maxFlushes && !lane {
		return 0, false
	}
	if c.inFlight == 0 {
		return 0, true
	}
	other := c.largestFlightLocked()
	delay = c.pace.secondFlushDelay(now.Sub(other.started), c.waiting)
	if delay <= 0 || other.bytes >= largeFlush || lane {
		c.stats.Seconds++
		return 0, true
	}
	c.armed = true
	if c.timed != nil { // one timer is enough, and this flusher stays free for the next push
		return 0, false
	}
	c.timed = w
	return delay, false
}

// bundleLimitsLocked returns the size of the next bundle, and which tenants may fill it; nil means all. Beside a bulk flush in a
// contended database, it is an express bundle of small pushes. Tenants that will overtake a slow flush get a bundle of their own.
func (c *Committer) bundleLimitsLocked() (size int64, eligible func(tenant uuid.UUID, need int64) bool) {
	if c.largestFlightLocked().bytes >= bulkFlush && c.cfg.Contended != nil && c.cfg.Contended() {
		return min(c.cfg.MaxBundleBytes, expressFlush), smallPush
	}
	if c.othersWillOvertakeLocked() {
		signal(c.overtakeC)
		return c.cfg.MaxBundleBytes, c.cannotOvertakeLocked
	}
	return c.cfg.MaxBundleBytes, nil
}

func smallPush(_ uuid.UUID, need int64) bool { return need <= expressFlush }

// largestFlightLocked returns the largest flush in flight, or zero.
func (c *Committer) largestFlightLocked() (largest flight) {
	for _, fl := range c.flights {
		if fl.bytes > largest.bytes {
			largest = fl
		}
	}
	return largest
}

// laneDueLocked reports whether so many partitions wait that another flush should run beside those in flight.
func (c *Committer) laneDueLocked() bool { return c.governor.MayOpen(c.inFlight, c.ready.Len()) }

func (c *Committer) openLaneLocked() {
	if c.laneDueLocked() {
		signal(c.laneC)
	}
}

// fillLocked fills the worker's bundle from the tenants in turn. In each turn, a tenant adds as much from its first write
// queues as its credit pays for. A queue with pushes left stays first for its tenant and continues in the next turn. So
// tenants share the bundle, and room that one leaves goes to the others. It returns the bundle's size.
func (w *worker) fillLocked(size int64, partitions int, eligible func(tenant uuid.UUID, need int64) bool) int64 {
	c := w.committer
	room := size
	for room > 0 {
		wq, credit, ok := c.ready.NextOf(eligible)
		if !ok {
			break
		}
		if wq.retry == nil && !wq.hasPushes() { // emptied by GiveBack or Withdraw
			c.ready.Take(0)
			c.scheduleLocked(wq, time.Time{})
			continue
		}
		var cost int64
		joins := wq.batch == nil
		if joins {
			if len(w.batches) == partitions {
				break
			}
			c.cache.attach(wq)
			cost = partitionCost
		}
		bytes, done := wq.takeLocked(min(room, credit-cost), len(w.batches) == 0)
		if bytes == 0 {
			break // it starts the next bundle
		}
		if joins {
			w.batches = append(w.batches, wq.batch)
		}
		room -= bytes
		if cost += bytes; done {
			c.ready.Take(cost)
		} else {
			c.ready.Spend(cost)
		}
	}
	for _, bt := range w.batches {
		wq := bt.queue
		if wq.partial() {
			c.ready.Drop(wq.part.Tenant) // it is still first in its tenant's queue
		}
		_, frames := wq.detachBatchLocked()
		c.waiting -= frames
	}
	return size - room
}
