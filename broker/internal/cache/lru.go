package cache

import (
	"container/list"
)

// lru is a map limited by the total size of its values. It evicts the entries least recently added or touched.
// The caller does the locking.
type lru[K comparable, V any] struct {
	limit, bytes int64
	items        map[K]*list.Element
	order        list.List // of *lruEntry, most recent first
}

type lruEntry[K comparable, V any] struct {
	key   K
	value V
	bytes int64
}

func newLRU[K comparable, V any](limit int64) *lru[K, V] {
	return &lru[K, V]{limit: max(limit, 0), items: map[K]*list.Element{}}
}

// get returns the value of k, or nil. It does not change the eviction order.
func (c *lru[K, V]) get(k K) *V {
	if e := c.items[k]; e != nil {
		return &e.Value.(*lruEntry[K, V]).value
	}
	return nil
}

// touch makes k, which must be present, the most recent entry.
func (c *lru[K, V]) touch(k K) { c.order.MoveToFront(c.items[k]) }

func (c *lru[K, V]) put(k K, v V, bytes int64) {
	c.remove(k)
	c.items[k] = c.order.PushFront(&lruEntry[K, V]{k, v, bytes})
	c.bytes += bytes
	for k := range c.oldestFirst {
		if c.bytes <= c.limit {
			break
		}
		c.remove(k)
	}
}

func (c *lru[K, V]) remove(k K) {
	if e := c.items[k]; e != nil {
		c.bytes -= c.order.Remove(e).(*lruEntry[K, V]).bytes
		delete(c.items, k)
	}
}

// oldestFirst iterates in eviction order. The loop may remove the current entry.
func (c *lru[K, V]) oldestFirst(yield func(K, *V) bool) {
	for e := c.order.Back(); e != nil; {
		entry := e.Value.(*lruEntry[K, V])
		e = e.Prev()
		if !yield(entry.key, &entry.value) {
			return
		}
	}
}

func (c *lru[K, V]) clear() {
	clear(c.items)
	c.order.Init()
	c.bytes = 0
}
