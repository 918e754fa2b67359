package fuse

import (
	"container/heap"
	"time"
)

// cache is the cache of partitions' transaction ids. Fuser.mu guards it, and the links, pin and charge of its
// entries. The content of a pinned entry belongs to the write queue that pinned it, but the cache may evict its slices.
type cache struct {
	limit     int64
	bytes     int64
	entries   map[int64]*entry
	root      entry // circular list of all entries; root.next is the most recently used
	victims   victims
	evictions uint64
	fullAt    time.Time // when it last had to make room
}

const (
	// entryBytes is the memory charged for an entry without its ids. The struct and its slots in the map and the heap take
	// about 320 bytes. They count twice, because the garbage collector gets as much headroom as there is memory with pointers.
	entryBytes = 640
	// An entry used this recently is not evicted, because it would only be loaded again.
	keepFor = 5 * time.Second
	// A partition that did not fit is not loaded again for this long.
	noRoomPause = 30 * time.Second
	// After a failed load, pushes search the whole window for this long.
	loadPause = time.Second
)

func (c *cache) init(limit int64) {
	c.limit = limit
	c.entries = make(map[int64]*entry)
	c.root.next, c.root.prev = &c.root, &c.root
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
		e = &entry{partition: wq.part.ID, uid: wq.part.UID, charge: entryBytes}
		c.entries[e.partition] = e
		c.bytes += e.charge
		heap.Push(&c.victims, e)
		e.linkBefore(c.root.next)
	}
	e.pinned = true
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
	e.pinned, e.usedAt = false, now
	e.unlink()
	e.linkBefore(c.root.next)
	c.expire(now)
}

// account charges the entry's growth and makes room. If that fails, it empties the entry, pauses its
// loading and returns false. The caller must have pinned the entry.
func (c *cache) account(e *entry, now time.Time) bool {
	if e.dropped {
		return true
	}
	c.charge(e)
	if c.makeRoom(now) {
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
		c.bytes += charge - e.charge
		e.charge, e.usage = charge, e.usageLocked()
		heap.Fix(&c.victims, e.index)
	}
}

// makeRoom evicts until the cache is within its limit, and reports whether it is. Spare slices go first, then idle
// partitions, and then the oldest slices of the largest partition.
func (c *cache) makeRoom(now time.Time) bool {
	for oldest := c.root.prev; c.bytes > c.limit && len(c.victims) > 0; c.evictions++ {
		c.fullAt = now
		for oldest.pinned {
			oldest = oldest.prev
		}
		switch largest := c.victims[0]; {
		case largest.usage.spare == 0 && oldest != &c.root && now.Sub(oldest.usedAt) >= keepFor:
			oldest = oldest.prev
			c.evictIdle(oldest.next)
		case largest.usage.tables > 0:
			largest.evictSlice()
			c.charge(largest)
		default:
			return false
		}
	}
	return true
}

// evictIdle drops an entry. One with many evicted ids is slow to load and small without its tables, so it first loses only
// those.
func (c *cache) evictIdle(e *entry) {
	if e.usage.evicted < maxPage || e.usage.tables == 0 {
		c.drop(e)
		return
	}
	for e.usage.tables > 0 {
		e.evictSlice()
		c.charge(e)
	}
	e.unlink()
	e.linkBefore(c.root.next)
}

// expire drops the oldest entries once all their ids have left the window. Checking two per release outpaces the one
// entry that a release can add.
func (c *cache) expire(now time.Time) {
	for range 2 {
		e := c.root.prev
		if e == &c.root || e.pinned || now.Sub(e.usedAt) < e.window+skew {
			return
		}
		c.drop(e)
	}
}

func (c *cache) drop(e *entry) {
	e.unlink()
	delete(c.entries, e.partition)
	heap.Remove(&c.victims, e.index)
	c.bytes -= e.charge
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
	c.bytes, c.victims = 0, nil
	clear(c.entries)
	c.root.next, c.root.prev = &c.root, &c.root
}

func (e *entry) linkBefore(next *entry) {
	e.next, e.prev = next, next.prev
	e.prev.next, e.next.prev = e, e
}

func (e *entry) unlink() { e.prev.next, e.next.prev = e.next, e.prev }

// victims is a heap of all entries. Its first has the most spare bytes or, if none has any, the largest tables.
type victims []*entry

func (v victims) Len() int { return len(v) }

func (v victims) Less(i, j int) bool {
	a, b := &v[i].usage, &v[j].usage
	return a.spare > b.spare || a.spare == b.spare && a.tables > b.tables
}

func (v victims) Swap(i, j int) {
	v[i], v[j] = v[j], v[i]
	v[i].index, v[j].index = i, j
}

func (v *victims) Push(x any) {
	e := x.(*entry)
	e.index, *v = len(*v), append(*v, e)
}

func (v *victims) Pop() any {
	last := len(*v) - 1
	e := (*v)[last]
	(*v)[last] = nil
	*v = (*v)[:last]
	return e
}
