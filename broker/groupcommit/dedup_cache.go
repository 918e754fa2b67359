package groupcommit

import (
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
)

// cache is the cache of partitions' transaction ids. Committer.mu guards it, and the links and charge of its
// entries. The content of a pinned entry belongs to the write queue that pinned it, but the cache may evict its slices.
type cache struct {
	limit     int64
	bytes     int64
	spare     int64 // the sum of its entries' usage.spare
	entries   map[int64]*entry
	tenants   map[uuid.UUID]*tenantCache // those with entries
	largest   fair.Heap[tenantCache]
	outdated  fair.Heap[entry] // those with old ordered ids, by the bytes of these
	unused    fair.Heap[entry] // the unpinned ones, by unusedAt
	evictions uint64
	fullAt    time.Time // when it last had to make room
}

// tenantCache is one tenant's part of the cache.
type tenantCache struct {
	id       uuid.UUID
	bytes    int64
	position int              // in cache.largest
	root     entry            // circular list of its unpinned entries; root.next is the most recently used
	victims  fair.Heap[entry] // all its entries, by their spare bytes and then by their tables
}

const (
	// entryBytes is the memory charged for an entry without its ids. The struct and its slots in the map and the heaps take
	// about 400 bytes. They count more, because the garbage collector gets as much headroom as there is memory with pointers.
	entryBytes = 640
	// An entry used this recently is not evicted, because it would only be loaded again.
	keepFor = 5 * time.Second
	// An entry of at most quickLoadIDs ids that has been idle for keepSmallFor is evicted for any tenant. Otherwise thousands of idle
	// tenants could take the cache from the only busy one, to save a short read each.
	quickLoadIDs = 4096
	keepSmallFor = time.Minute
	// A partition that did not fit is not loaded again for this long.
	noRoomPause = 30 * time.Second
	// After a failed load, pushes search the whole window for this long.
	loadPause = time.Second
)

func (c *cache) init(limit int64) {
	c.limit = limit
	c.empty()
}

func (c *cache) empty() {
	c.bytes, c.spare, c.entries, c.tenants = 0, 0, map[int64]*entry{}, map[uuid.UUID]*tenantCache{}
	c.largest = fair.NewHeap(func(a, b *tenantCache) bool { return a.bytes > b.bytes }, func(t *tenantCache) *int { return &t.position })
	c.outdated = fair.NewHeap(func(a, b *entry) bool { return a.usage.outdated > b.usage.outdated }, func(e *entry) *int { return &e.inOutdated })
	c.unused = fair.NewHeap(func(a, b *entry) bool { return a.unusedAt.Before(b.unusedAt) }, func(e *entry) *int { return &e.inUnused })
}

// tenant finds or adds a tenant's part.
func (c *cache) tenant(id uuid.UUID) *tenantCache {
	t := c.tenants[id]
	if t == nil {
		t = &tenantCache{id: id, victims: fair.NewHeap(func(a, b *entry) bool {
			return a.usage.spare > b.usage.spare || a.usage.spare == b.usage.spare && a.usage.tables > b.usage.tables
		}, func(e *entry) *int { return &e.inVictims })}
		t.root.next, t.root.prev = &t.root, &t.root
		c.tenants[id] = t
	}
	return t
}

// attach pins the partition's entry to its write queue, and creates it if necessary. A partition without a dedup window
// has none.
func (c *cache) attach(wq *writeQueue) {
	if wq.entry != nil {
		if !wq.entry.dropped {
			return
		}
		wq.entry = nil // a dropped entry must not be used again
	}
	if wq.part.DedupWindow <= 0 || c.limit < 0 {
		return
	}
	e := c.entries[wq.part.ID]
	if e == nil || e.uid != wq.part.UID {
		c.forget(wq.part.ID) // a restored database has given the id to another partition
		e = &entry{partition: wq.part.ID, uid: wq.part.UID, tenant: c.tenant(wq.part.Tenant)}
		c.entries[e.partition] = e
		c.charge(e)
	}
	e.unlink()
	c.unused.Remove(e)
	wq.entry = e
}

// release unpins the entry of a retiring write queue, and marks it as most recently used.
func (c *cache) release(e *entry, now time.Time) {
	if e.dropped {
		return
	}
	if !e.complete && !now.Before(e.notBefore) {
		c.drop(e) // never loaded
		return
	}
	c.account(e, now)
	keep := e.window + skew
	if e.ids <= quickLoadIDs {
		keep = min(keep, keepSmallFor)
	}
	e.usedAt, e.unusedAt = now, now.Add(keep)
	e.moveToFront()
	c.unused.Set(e)
	c.expire(now)
}

// account charges the entry's growth and makes room. If that fails, it empties the entry, pauses its
// loading and returns false. The caller must have pinned the entry.
func (c *cache) account(e *entry, now time.Time) bool {
	if e.dropped {
		return true
	}
	c.charge(e)
	if c.makeRoom(e.tenant, now) {
		return true
	}
	e.reset(0)
	e.notBefore, e.noRoom = now.Add(noRoomPause), true
	c.charge(e)
	c.evictions++
	return false
}

func (c *cache) charge(e *entry) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if charge := entryBytes + e.bytes; charge != e.charge || e.tableBytes != e.usage.tables {
		added, usage := charge-e.charge, e.usageLocked()
		c.spare += usage.spare - e.usage.spare
		e.charge, e.usage = charge, usage
		e.tenant.victims.Set(e)
		c.chargeTenant(e.tenant, added)
		if e.usage.outdated > 0 {
			c.outdated.Set(e)
		} else {
			c.outdated.Remove(e)
		}
	}
}

func (c *cache) chargeTenant(t *tenantCache, bytes int64) {
	c.bytes, t.bytes = c.bytes+bytes, t.bytes+bytes
	if t.bytes > 0 {
		c.largest.Set(t)
		return
	}
	c.largest.Remove(t)
	delete(c.tenants, t.id)
}

// makeRoom evicts for a tenant until the cache is within its limit, and reports whether it is. What saves little work goes
// first, whoever owns it. After that the tenant that holds the most pays.
func (c *cache) makeRoom(forTenant *tenantCache, now time.Time) bool {
	for ; c.bytes > c.limit && len(c.entries) > 0; c.evictions++ {
		c.fullAt = now
		if e := c.outdated.First(); e != nil {
			c.evictSlice(e)
		} else if e := c.unused.First(); e != nil && !now.Before(e.unusedAt) {
			c.drop(e)
		} else if !c.evictFrom(c.largest.First(), forTenant, now) {
			return false
		}
	}
	return true
}

// evictFrom frees some of t's memory, and reports whether it could. Spare slices go first, then idle partitions, and then the
// oldest slices of its largest partition. Partitions in use are dropped only for a tenant that holds less.
func (c *cache) evictFrom(t, forTenant *tenantCache, now time.Time) bool {
	largest, oldest := t.victims.First(), t.root.prev
	switch {
	case largest.usage.spare == 0 && oldest != &t.root && now.Sub(oldest.usedAt) >= keepFor:
		c.evictIdle(oldest)
	case largest.usage.tables > 0:
		c.evictSlice(largest)
	case t.bytes <= forTenant.bytes:
		return false
	case oldest != &t.root:
		c.drop(oldest)
	default:
		c.drop(largest)
	}
	return true
}

func (c *cache) evictSlice(e *entry) {
	e.evictSlice()
	c.charge(e)
}

// evictIdle drops an entry. One with many evicted ids is slow to load and small without its tables, so it first loses only
// those.
func (c *cache) evictIdle(e *entry) {
	if e.usage.evicted < maxPage || e.usage.tables == 0 {
		c.drop(e)
		return
	}
	for e.usage.tables > 0 {
		c.evictSlice(e)
	}
	e.moveToFront()
}

// expire drops the oldest entries once all their ids have left the window. Checking two per release outpaces the one
// entry that a release can add.
func (c *cache) expire(now time.Time) {
	for range 2 {
		e := c.unused.First()
		if e == nil || now.Sub(e.usedAt) < e.window+skew {
			return
		}
		c.drop(e)
	}
}

func (c *cache) drop(e *entry) {
	e.unlink()
	delete(c.entries, e.partition)
	c.outdated.Remove(e)
	c.unused.Remove(e)
	e.tenant.victims.Remove(e)
	c.chargeTenant(e.tenant, -e.charge)
	c.spare -= e.usage.spare
	e.dropped = true
}

func (c *cache) forget(partition int64) {
	if e := c.entries[partition]; e != nil {
		c.drop(e)
	}
}

func (c *cache) clear() {
	for _, e := range c.entries {
		e.dropped = true
	}
	c.empty()
}

// moveToFront makes the entry the most recently used of its tenant.
func (e *entry) moveToFront() {
	e.unlink()
	e.prev, e.next = &e.tenant.root, e.tenant.root.next
	e.prev.next, e.next.prev = e, e
}

// unlink takes the entry out of its tenant's list, if it is there.
func (e *entry) unlink() {
	if e.next != nil {
		e.prev.next, e.next.prev = e.next, e.prev
		e.prev, e.next = nil, nil
	}
}
