package groupcommit

import (
	"slices"
	"time"

	"github.com/google/uuid"
)

// startBlockingCallLocked schedules a blocking call, or a page of a search, for the write queue's undecided batch.
func (c *Committer) startBlockingCallLocked(wq *writeQueue) {
	wq.state = queueInFlight
	tenant := wq.part.Tenant
	if c.blocked[tenant] = append(c.blocked[tenant], wq); len(c.blocked[tenant]) > maxTenantBlockingCalls {
		return
	}
	c.blocking.queue.Push(tenant, wq)
	if c.blocking.active < c.blocking.limit {
		c.blocking.active++
		c.workers.Go(c.blockingCallLoop)
	}
}

// blockingCallLoop makes blocking calls until no write queue needs one.
func (c *Committer) blockingCallLoop() {
	w := &worker{committer: c, index: -1}
	c.mu.Lock()
	defer c.mu.Unlock()
	for wq := c.blocking.next(); wq != nil; wq = c.blocking.next() {
		tenant := wq.part.Tenant
		c.cache.attach(wq)
		wq.takeLocked(0, true)
		bt, _ := wq.detachBatchLocked()
		if bt.unverified {
			c.mu.Unlock()
			c.searchPage(bt)
			c.mu.Lock()
			wq.retry = bt
			c.scheduleLocked(wq, time.Time{})
		} else {
			bt.skips, bt.alone = 0, false
			c.stats.Solos++
			c.mu.Unlock()
			w.batches = append(w.batches, bt)
			w.flush()
			c.mu.Lock()
		}
		c.endBlockingCallLocked(tenant, wq)
	}
	c.blocking.active--
}

// endBlockingCallLocked schedules the tenant's next blocking call in place of that of wq.
func (c *Committer) endBlockingCallLocked(tenant uuid.UUID, wq *writeQueue) {
	i := slices.Index(c.blocked[tenant], wq)
	rest := slices.Delete(c.blocked[tenant], i, i+1)
	c.blocked[tenant] = rest
	if len(rest) == 0 {
		delete(c.blocked, tenant)
	} else if len(rest) >= maxTenantBlockingCalls {
		c.blocking.queue.Push(tenant, rest[maxTenantBlockingCalls-1])
	}
}
