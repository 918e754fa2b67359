package fuse

import "time"

// cache is the LRU cache of partitions' transaction ids. Fuser.mu guards it, and the links, pin and charge of its
// entries. The content of a pinned entry belongs to the write queue that pinned it.
type cache struct {
	limit     int64
	bytes     int64
	entries   map[int64]*entry
	root      entry // circular list of all entries; root.next is the most recently used
	evictions uint64
}

const (
	// entryBytes is the memory charged for an entry without its ids. The struct and its map slot take 216 bytes. They and
	// a slice header count twice, because the garbage collector gets as much headroom as there is memory with pointers.
	entryBytes = 480
	// An entry used this recently is not evicted, because it would only be loaded again.
	keepFor = 5 * time.Second
	// A partition that did not fit is not loaded again for this long.
	noRoomPause = 30 * time.Second
	// After a failed load, the database searches the whole window for this long.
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
		e.linkBefore(c.root.next)
	}
	e.pinned = true
	wq.entry = e
}

// release unpins the entry of a retiring write queue, and marks it as most recently used.
func (c *cache) release(e *entry, now time.Time) {
	e.pinned = false
	if e.dropped {
		return
	}
	if !e.complete && !now.Before(e.notBefore) {
		c.drop(e) // never loaded
		return
	}
	c.account(e, now)
	e.usedAt = now
	e.unlink()
	e.linkBefore(c.root.next)
	c.expire(now)
}

// account charges the entry's growth and evicts others to make room. If that fails, it empties the entry, pauses its
// loading and returns false. The caller must have pinned the entry.
func (c *cache) account(e *entry, now time.Time) bool {
	if e.dropped {
		return true
	}
	c.charge(e)
	if c.makeRoom(c.limit, now) {
		return true
	}
	e.reset(0)
	e.notBefore = now.Add(noRoomPause)
	c.charge(e)
	c.evictions++
	return false
}

func (c *cache) charge(e *entry) {
	charge := entryBytes + e.bytes
	c.bytes += charge - e.charge
	e.charge = charge
}

// makeRoom drops the least recently used entries until at most limit bytes are charged.
func (c *cache) makeRoom(limit int64, now time.Time) bool {
	for e := c.root.prev; c.bytes > limit && e != &c.root; {
		older := e.prev
		if !e.pinned {
			if now.Sub(e.usedAt) < keepFor {
				break
			}
			c.drop(e)
			c.evictions++
		}
		e = older
	}
	return c.bytes <= limit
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
		c.drop(e)
	}
}

func (e *entry) linkBefore(next *entry) {
	e.next, e.prev = next, next.prev
	e.prev.next, e.next.prev = e, e
}

func (e *entry) unlink() { e.prev.next, e.next.prev = e.next, e.prev }
