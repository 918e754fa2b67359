package batch

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/internal/pg"
)

// Calls that meet a lock leave the shared statement and wait in one of their tenant alone: "Locks" in docs/design/fairness.md.
const (
	// sharedLockWait outlasts the lock of another batch, such as that of acks on the cursor that claims need.
	sharedLockWait = 25 * time.Millisecond
	// A tenant's own statement waits as long as its oldest call has waited already, within these bounds. Then it lets the
	// tenant's other calls pass and frees its slot.
	minOwnLockWait = 250 * time.Millisecond
	maxOwnLockWait = time.Second
	// isolationAfterWait is how long a tenant stays isolated after a long wait, since its next calls may meet the same lock.
	isolationAfterWait = time.Second
	// lockedCallTimeout is how long after its arrival a call gives up.
	lockedCallTimeout = 10 * time.Second
	// skippedSlotTimeout is how long skipped calls wait for a slot before they try the shared statement again.
	skippedSlotTimeout = 100 * time.Millisecond
)

var errStillLocked = errors.New("gave up waiting for a lock")

// isolation is the state of a tenant whose calls run in statements of their own. Combiner.mu guards it.
type isolation[In, Out any] struct {
	calls   []*Call[In, Out] // for its next statements
	running bool
	until   time.Time // its earliest end
}

// runShared runs a batch of any tenants. Afterwards, calls are marked as locked only if their own tenant has met a lock.
func (c *Combiner[In, Out, K]) runShared(batch []*Call[In, Out]) {
	c.bisect(batch, dbwork.LockWait{Timeout: sharedLockWait})
	c.narrow(batch, splitByTenant)
}

// narrow repeats the locked calls of a batch in ever smaller parts and without waiting, because a lock timeout does not say
// which call caused it. split returns where to divide the calls, or 0 to stop.
func (c *Combiner[In, Out, K]) narrow(batch []*Call[In, Out], split func([]*Call[In, Out]) int) {
	var locked []*Call[In, Out]
	for _, p := range batch {
		if p.locked {
			locked = append(locked, p)
		}
	}
	if len(locked) == 0 || c.SkipsLocked {
		return
	}
	if at := split(locked); at > 0 {
		for _, part := range [][]*Call[In, Out]{locked[:at], locked[at:]} {
			c.bisect(part, dbwork.LockWait{})
			c.narrow(part, split)
		}
	}
}

// splitByTenant sorts calls by tenant, and returns the index at which the second half of the tenants starts.
func splitByTenant[In, Out any](calls []*Call[In, Out]) int {
	slices.SortStableFunc(calls, func(a, b *Call[In, Out]) int { return bytes.Compare(a.tenant[:], b.tenant[:]) })
	var starts []int
	for i, p := range calls {
		if i == 0 || p.tenant != calls[i-1].tenant {
			starts = append(starts, i)
		}
	}
	return starts[len(starts)/2]
}

// isolateLocked queues a call for its tenant's own statement. The call keeps its keys, so no later call with one of them passes it.
func (c *Combiner[In, Out, K]) isolateLocked(p *Call[In, Out]) {
	iso := c.isolated[p.tenant]
	if iso == nil || iso.ended(time.Now()) {
		iso = &isolation[In, Out]{}
		c.isolated[p.tenant] = iso
	}
	p.locked = true
	if iso.calls = append(iso.calls, p); !iso.running {
		iso.running = true
		go c.runIsolated(p.tenant, iso)
	}
}

// runIsolated runs a tenant's own statements, one at a time, until it has no calls left for them.
func (c *Combiner[In, Out, K]) runIsolated(tenant uuid.UUID, iso *isolation[In, Out]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(iso.calls) > 0 {
		batch := slices.Clone(iso.calls[:min(len(iso.calls), c.Max)])
		iso.calls = slices.Delete(iso.calls, 0, len(batch))
		c.holdQueuesLocked(batch)
		c.mu.Unlock()
		took := c.runAlone(tenant, batch)
		c.mu.Lock()
		c.releaseQueuesLocked(batch, took, false)
		// The duration also reveals the lock of a statement that gives up on it without an error, as a claim does. The time
		// is set only once, or slow commits would keep a tenant isolated.
		if iso.until.IsZero() && took >= max(minOwnLockWait, 3*c.load.duration) {
			iso.until = time.Now().Add(isolationAfterWait)
		}
		free := !slices.ContainsFunc(batch, func(p *Call[In, Out]) bool { return p.locked }) && !time.Now().Before(iso.until)
		iso.calls = c.finishOrKeepLocked(append(iso.calls, batch...))
		if free || c.SkipsLocked {
			iso.running, iso.until = false, time.Time{} // first, so that the calls may use job lanes
			for _, p := range iso.calls {
				c.makeReadyLocked(p)
			}
			iso.calls = nil
		}
		if len(iso.calls) > 0 {
			c.resumeLocked()
		}
	}
	iso.running = false
	now := time.Now()
	maps.DeleteFunc(c.isolated, func(_ uuid.UUID, other *isolation[In, Out]) bool { return other.ended(now) })
	c.resumeLocked()
}

// runAlone runs a batch of one tenant and returns how long that took. Without a slot, its calls stay marked as locked.
func (c *Combiner[In, Out, K]) runAlone(tenant uuid.UUID, batch []*Call[In, Out]) (took time.Duration) {
	waited := time.Since(slices.MinFunc(batch, func(a, b *Call[In, Out]) int { return a.arrived.Compare(b.arrived) }).arrived)
	timeout := lockedCallTimeout - waited
	if c.SkipsLocked {
		timeout = skippedSlotTimeout
	}
	c.Waits.Do(tenant, timeout, func() {
		began := time.Now()
		c.bisect(batch, dbwork.LockWait{Timeout: min(max(waited, minOwnLockWait), maxOwnLockWait), Alone: true})
		c.narrow(batch, func(calls []*Call[In, Out]) int { return len(calls) / 2 })
		took = time.Since(began)
		c.Observe(len(batch), took)
	})
	return took
}

// finishOrKeepLocked completes the calls that have a result or have waited too long, and returns the others.
func (c *Combiner[In, Out, K]) finishOrKeepLocked(calls []*Call[In, Out]) []*Call[In, Out] {
	now := time.Now()
	return slices.DeleteFunc(calls, func(p *Call[In, Out]) bool {
		if p.locked {
			if now.Sub(p.arrived) < lockedCallTimeout {
				return false
			}
			p.Err = pg.LockError(errStillLocked)
		}
		c.releaseLocked(p)
		p.done.Done()
		return true
	})
}

// isIsolatedLocked reports whether a tenant's new calls must stay out of the shared statement.
func (c *Combiner[In, Out, K]) isIsolatedLocked(tenant uuid.UUID) bool {
	iso := c.isolated[tenant]
	return iso != nil && !c.SkipsLocked && !iso.ended(time.Now())
}

func (iso *isolation[In, Out]) ended(now time.Time) bool {
	return !iso.running && !now.Before(iso.until)
}

// resumeLocked starts or schedules a shared batch for the calls that an isolated one has made ready.
func (c *Combiner[In, Out, K]) resumeLocked() {
	if c.inFlight > 0 {
		c.scheduleLocked()
	} else if c.ready.Len() > 0 {
		go c.runBatch(c.takeBatchLocked())
	}
	c.openJobLanesLocked()
}
