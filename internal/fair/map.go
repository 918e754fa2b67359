package fair

import "time"

// Map is a bounded map whose entries have owners. When it is full, the owner that holds the most loses its oldest entry, so
// one owner can use all of it until others need room. Put suits a cache, and Add a buffer.
//
// Use NewMap. It needs the caller's lock, of which Get, Len and Size need only the read side. A change takes O(log owners).
type Map[O, K comparable, V any] struct {
	limit, size int64
	idleAfter   time.Duration
	entries     map[K]*mapEntry[O, K, V]
	all         mapList[O, K, V]
	owners      map[O]*mapOwner[O, K, V] // those with entries
	largest     Heap[mapOwner[O, K, V]]
}

type mapEntry[O, K comparable, V any] struct {
	key   K
	value V
	size  int64
	used  time.Duration // since processStart; 0 without idleAfter
	owner *mapOwner[O, K, V]
	links [2]struct{ older, newer *mapEntry[O, K, V] } // by mapList.link
}

type mapOwner[O, K comparable, V any] struct {
	id       O
	size     int64
	position int
	entries  mapList[O, K, V]
}

// processStart makes times monotonic and small.
var processStart = time.Now()

// NewMap returns a map whose entries' sizes add up to at most limit. If idleAfter is positive, Put first evicts entries that
// have not been put or touched for so long, whoever owns them. Otherwise the leftovers of many idle owners could take most of
// a cache from its only busy one.
func NewMap[O, K comparable, V any](limit int64, idleAfter time.Duration) *Map[O, K, V] {
	m := &Map[O, K, V]{limit: max(limit, 0), idleAfter: idleAfter}
	m.Clear()
	return m
}

// Clear removes all entries.
func (m *Map[O, K, V]) Clear() {
	m.size, m.all = 0, mapList[O, K, V]{}
	m.entries, m.owners = map[K]*mapEntry[O, K, V]{}, map[O]*mapOwner[O, K, V]{}
	m.largest = NewHeap(func(a, b *mapOwner[O, K, V]) bool { return a.size > b.size }, func(o *mapOwner[O, K, V]) *int { return &o.position })
}

// Len returns the number of entries.
func (m *Map[O, K, V]) Len() int { return len(m.entries) }

// Size returns the sum of their sizes.
func (m *Map[O, K, V]) Size() int64 { return m.size }

// Get returns the value of k, or nil. It does not change the eviction order.
func (m *Map[O, K, V]) Get(k K) *V {
	if e := m.entries[k]; e != nil {
		return &e.value
	}
	return nil
}

// Touch makes k, which must be present, the newest entry.
func (m *Map[O, K, V]) Touch(k K) {
	e := m.entries[k]
	m.unlink(e)
	m.link(e)
}

// Put adds or replaces an entry, and then evicts until the map is within its limit.
func (m *Map[O, K, V]) Put(owner O, k K, v V, size int64) {
	m.Remove(k)
	o := m.owners[owner]
	if o == nil {
		o = &mapOwner[O, K, V]{id: owner, entries: mapList[O, K, V]{link: 1}}
		m.owners[owner] = o
	}
	e := &mapEntry[O, K, V]{key: k, value: v, size: size, owner: o}
	m.entries[k] = e
	m.link(e)
	m.charge(o, size)
	for m.size > m.limit {
		victim := m.all.oldest
		if m.idleAfter <= 0 || e.used-victim.used < m.idleAfter {
			victim = m.largest.First().entries.oldest
		}
		m.Remove(victim.key)
	}
}

// Add adds a new entry of size 1. If the map is full, it returns the key that is lost: one that Displace has removed, or else k.
func (m *Map[O, K, V]) Add(owner O, k K, v V) (lost K, full bool) {
	if full = m.size >= m.limit; full {
		var ok bool
		if lost, ok = m.Displace(owner); !ok {
			return k, true
		}
	}
	m.Put(owner, k, v, 1)
	return lost, full
}

// Displace removes the oldest entry of the largest owner, to make room for one of size 1 of the given owner. It refuses if
// that owner would then hold more than the other, so that two owners do not keep displacing each other.
func (m *Map[O, K, V]) Displace(owner O) (removed K, ok bool) {
	var held int64
	if o := m.owners[owner]; o != nil {
		held = o.size
	}
	largest := m.largest.First()
	if largest == nil || largest.size < held+2 {
		return removed, false
	}
	removed = largest.entries.oldest.key
	m.Remove(removed)
	return removed, true
}

// Remove removes k, if it is present.
func (m *Map[O, K, V]) Remove(k K) {
	if e := m.entries[k]; e != nil {
		delete(m.entries, k)
		m.unlink(e)
		m.charge(e.owner, -e.size)
	}
}

// RemoveIf removes the entries that match.
func (m *Map[O, K, V]) RemoveIf(match func(*V) bool) {
	for k, v := range m.OldestFirst {
		if match(v) {
			m.Remove(k)
		}
	}
}

// OldestFirst iterates over the entries of all owners. The loop may remove the current entry.
func (m *Map[O, K, V]) OldestFirst(yield func(K, *V) bool) {
	for next := m.all.oldest; next != nil; {
		e := next
		if next = e.links[0].newer; !yield(e.key, &e.value) {
			return
		}
	}
}

func (m *Map[O, K, V]) charge(o *mapOwner[O, K, V], size int64) {
	m.size, o.size = m.size+size, o.size+size
	if o.entries.oldest != nil {
		m.largest.Set(o)
		return
	}
	m.largest.Remove(o)
	delete(m.owners, o.id)
}

func (m *Map[O, K, V]) link(e *mapEntry[O, K, V]) {
	if m.idleAfter > 0 {
		e.used = time.Since(processStart)
	}
	m.all.push(e)
	e.owner.entries.push(e)
}

func (m *Map[O, K, V]) unlink(e *mapEntry[O, K, V]) {
	m.all.remove(e)
	e.owner.entries.remove(e)
}

// mapList orders entries by age. Each entry is in the list of its map and in that of its owner.
type mapList[O, K comparable, V any] struct {
	oldest, newest *mapEntry[O, K, V]
	link           int // which of an entry's links it uses
}

func (l *mapList[O, K, V]) push(e *mapEntry[O, K, V]) {
	e.links[l.link].older, e.links[l.link].newer = l.newest, nil
	if l.newest != nil {
		l.newest.links[l.link].newer = e
	} else {
		l.oldest = e
	}
	l.newest = e
}

func (l *mapList[O, K, V]) remove(e *mapEntry[O, K, V]) {
	older, newer := e.links[l.link].older, e.links[l.link].newer
	if older != nil {
		older.links[l.link].newer = newer
	} else {
		l.oldest = newer
	}
	if newer != nil {
		newer.links[l.link].older = older
	} else {
		l.newest = older
	}
}
