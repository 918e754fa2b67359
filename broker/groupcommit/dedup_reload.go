package groupcommit

import (
	"time"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/store"
)

// A search of the index costs more than the cache does. So a partition whose pushes keep needing searches gets its evicted ids
// back, if they fit. That reload begins only once the searches have cost as much as it will, and no push waits for it.

const (
	// A lookup in the index takes about as long as reading lookupCost hashes, and fingerprintCost more for each fingerprint.
	lookupCost      = 256
	fingerprintCost = 32
	// idBytes is about how much of the cache an id takes.
	idBytes = 11
)

// reloadIfDueLocked follows a search of evicted ids. The caller owns e, which may be nil. It reports whether the search had a
// temporary cause, which it has now removed.
func (c *Committer) reloadIfDueLocked(s *search, e *entry, now time.Time) (temporary bool) {
	if e == nil || e.dropped || !e.complete {
		return false
	}
	e.searches, e.searchCost = e.searches+1, e.searchCost+s.cost()
	need := e.usage.tables + e.usage.evicted*idBytes
	switch unindexed := e.verified - s.indexedTo; {
	case e.searches >= overflowSearches && e.searchCost >= e.ids && !c.reloading && c.phase == running &&
		now.Sub(e.reloadedAt) >= noRoomPause && need < c.cache.roomFor(e.tenant):
		c.reloading, e.reloadedAt, e.searches, e.searchCost = true, now, 0, 0
		next := c.cache.addReplacement(e)
		c.workers.Go(func() { c.reload(s.part, e, next) })
	case s.scans && s.indexedTo >= 0 && unindexed <= min(maxPage, c.cache.limit/2/idBytes):
		// The newest ids were evicted before they were indexed. A new load reads only those.
		e.reset(e.window)
		temporary, e.resetAt = now.Sub(e.resetAt) >= keepFor, now
	}
	return temporary
}

// reload fills next with the whole window, and puts it in place of old unless it does not fit.
func (c *Committer) reload(part store.Partition, old, next *entry) {
	ctx := dbwork.ForTenant(c.loadCtx, part.Tenant)
	for done := false; !done; {
		err := c.fill(ctx, &part, next, &dedup.Page{Offsets: maxPage})
		now := time.Now()
		c.mu.Lock()
		failed := err != nil || !c.cache.account(next, now) || next.usage.evicted > 0 || next.dropped || old.dropped
		switch done = failed || !next.stale; {
		case !failed && done:
			c.stats.Hydrations++
			next.stale, next.reloadedAt = true, now
			c.cache.replace(old, next, now)
		case failed && !next.dropped:
			c.cache.drop(next)
		}
		c.reloading = !done
		c.mu.Unlock()
	}
}

// roomFor returns how many bytes a tenant can add without causing searches, other than for a tenant that would still hold more.
func (c *cache) roomFor(t *tenantCache) int64 {
	return max(c.limit/10*9-(c.bytes-c.spare), (c.largest.First().bytes-t.bytes)/2)
}

// addReplacement returns an empty, pinned entry for the partition of old. Until replace, the cache has it under the negated id, where
// no push finds it.
func (c *cache) addReplacement(old *entry) *entry {
	e := &entry{partition: -old.partition, uid: old.uid, tenant: old.tenant, needsAll: true}
	e.reset(old.window)
	c.entries[e.partition] = e
	c.charge(e)
	return e
}

// replace gives a partition the entry from addReplacement. Its write queue changes over before its next segment.
func (c *cache) replace(old, next *entry, now time.Time) {
	c.drop(old)
	delete(c.entries, next.partition)
	next.partition = old.partition
	c.entries[next.partition] = next
	c.release(next, now)
}
