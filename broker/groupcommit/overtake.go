package groupcommit

import (
	"time"

	"github.com/google/uuid"
)

// On a slow database, a bundle that one tenant has filled takes long because of its size. Other tenants' pushes would wait for
// it and then share the next one, so a further flusher sends them at once, in small bundles of their own.
const (
	// slowFlush is the typical duration from which bundles are overtaken.
	slowFlush = 5 * time.Millisecond
	// overtakingPartitions is the most that an overtaking bundle has, and the least that an overtaken one has of its tenant.
	overtakingPartitions = 8
)

// markDominantLocked reports whether the worker's bundle is slow and mostly one tenant's, and if so lets other tenants overtake it.
func (w *worker) markDominantLocked() bool {
	c := w.committer
	if c.pace.typical < slowFlush {
		return false
	}
	tenant := w.batches[len(w.batches)-1].queue.part.Tenant // tenants take turns, so the longest backlog ends the bundle
	own := 0
	for _, bt := range w.batches {
		if bt.queue.part.Tenant == tenant {
			own++
		}
	}
	if own < overtakingPartitions || 4*own < 3*len(w.batches) {
		return false
	}
	c.dominant = tenant
	c.dominated++
	return true
}

// mayOvertakeLocked reports whether a flush of another tenant is in flight that this one need not wait for.
func (c *Committer) mayOvertakeLocked(tenant uuid.UUID) bool {
	return c.dominated > 0 && tenant != c.dominant
}

// othersWillOvertakeLocked reports whether the other tenants' ready write queues fit into one overtaking bundle. A lane that took
// them would make them wait for the dominant tenant's backlog.
func (c *Committer) othersWillOvertakeLocked() bool {
	return c.dominated > 0 && c.ready.Len()-c.ready.LenOf(c.dominant) <= overtakingPartitions
}

// cannotOvertakeLocked selects the pushes that no overtaking bundle takes.
func (c *Committer) cannotOvertakeLocked(tenant uuid.UUID, need int64) bool {
	return !c.canOvertakeLocked(tenant, need)
}

func (c *Committer) canOvertakeLocked(tenant uuid.UUID, need int64) bool {
	return smallPush(tenant, need) && c.mayOvertakeLocked(tenant)
}

// overtakeLoop flushes overtaking bundles until stopC closes. They count neither as flights nor towards the pace.
func (c *Committer) overtakeLoop(stopC <-chan struct{}) {
	w := &worker{committer: c, index: len(c.flights)}
	for {
		select {
		case <-c.overtakeC:
		case <-stopC:
			return
		}
		for w.takeOvertaking() {
			w.flush()
		}
	}
}

func (w *worker) takeOvertaking() bool {
	c := w.committer
	if c.cfg.Paused != nil && c.cfg.Paused() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	size := min(c.cfg.MaxBundleBytes, expressFlush)
	w.fillLocked(size, overtakingPartitions, c.canOvertakeLocked)
	return len(w.batches) > 0
}
