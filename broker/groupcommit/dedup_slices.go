package groupcommit

import (
	"math"
	"slices"
	"time"

	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/store"
)

// slice holds the ids of one time interval. Rows that have only ordered ids go into slices of their own, because evicting
// those costs nothing as long as new ids have other keys.
type slice struct {
	start, newest int64 // created_at of its first and of its latest id, Unix milliseconds
	base, end     int64 // offsets of its first and of its latest id
	ids           int64
	keys          dedup.Ranges
	table         table // empty once evicted: any id within keys may then be stored from base to end
}

const (
	sliceParts = 8
	// minSliceIDs is how many ids a slice takes before another begins within the window.
	minSliceIDs = 32
	// Evicted slices are merged up to minEvictedIDs, or up to one of evictedParts parts of their entry's ids.
	minEvictedIDs = 4096
	evictedParts  = 32
	// skew is how much longer than the window ids are kept.
	skew = 5 * time.Second
	// keepOrdered is how long ordered ids are as valuable as others. It covers retries and the producers' clock differences.
	keepOrdered = time.Minute
	// sliceBytes is the memory charged for a slice without its arrays.
	sliceBytes = 112
)

func (s *slice) ordered() bool { return s.keys[0].Low != dedup.Unordered }
func (s *slice) evicted() bool { return s.table.n == 0 }
func (s *slice) bytes() int64  { return sliceBytes + s.table.bytes() + 16*int64(cap(s.keys)) }

// add records a row, unless it is known. A row without hashes counts as evicted.
func (e *entry) add(row *store.SidecarRow) {
	if row.End <= e.top {
		return
	}
	e.top = row.End
	var buffer [4]dedup.Range
	keys, at := dedup.Decode(buffer[:], row.IDRanges), row.CreatedAt.UnixMilli()
	e.mu.Lock()
	defer e.mu.Unlock()
	s := e.lastSliceLocked(len(e.slices), keys[0].Low != dedup.Unordered)
	if s == nil || s.evicted() != (len(row.Hashes) == 0) || e.isFullLocked(s, at, row.End) {
		s = e.newSliceLocked(at, row.Base)
	}
	e.countLocked(s, -1)
	s.newest, s.end, s.ids, s.keys = max(s.newest, at), row.End, s.ids+row.End-row.Base+1, s.keys.Union(keys)
	for i := range len(row.Hashes) / 16 {
		s.table.add(fingerprint((*store.Hash)(row.Hashes[16*i:])), uint32(row.Base-s.base)+uint32(i))
	}
	e.countLocked(s, 1)
}

// countLocked adds a slice to the entry's sums, or subtracts it if sign is -1.
func (e *entry) countLocked(s *slice, sign int64) {
	e.bytes += sign * s.bytes()
	e.tableBytes += sign * s.table.bytes()
	e.ids += sign * s.ids
}

// lastSliceLocked returns the last slice of a kind before an index, or nil.
func (e *entry) lastSliceLocked(before int, ordered bool) *slice {
	for i := before - 1; i >= 0; i-- {
		if s := &e.slices[i]; s.ordered() == ordered {
			return s
		}
	}
	return nil
}

// isFullLocked reports whether ids up to the given time and offset need another slice than s.
func (e *entry) isFullLocked(s *slice, at, offset int64) bool {
	age, window := at-s.start, e.window.Milliseconds()
	switch {
	case age >= window || offset-s.base > math.MaxUint32 || len(s.keys) >= dedup.MaxRanges/4:
		return true
	case s.evicted():
		return s.ids >= max(minEvictedIDs, e.ids/evictedParts)
	case s.ordered() && s.ids >= 2*minSliceIDs && 4*s.table.bytes() >= e.tableBytes:
		return true // so that an eviction leaves the newest ids
	}
	return age >= window/sliceParts && s.ids >= minSliceIDs
}

// newSliceLocked starts a slice, and drops those that have left the window.
func (e *entry) newSliceLocked(at, offset int64) *slice {
	cutoff := at - (e.window + skew).Milliseconds()
	e.slices = slices.DeleteFunc(e.slices, func(s slice) bool {
		if s.newest < cutoff {
			e.countLocked(&s, -1)
		}
		return s.newest < cutoff
	})
	e.slices = append(e.slices, slice{start: at, newest: at, base: offset})
	e.bytes += sliceBytes
	return &e.slices[len(e.slices)-1]
}

// usage describes the memory that evictions can free in an entry.
type usage struct {
	tables   int64 // bytes
	spare    int64 // those of them whose eviction causes no more searches
	outdated int64 // those of the spare ones that hold old ordered ids
	evicted  int64 // ids in evicted slices
	next     int   // the slice to evict first, if tables is not zero
}

// usageLocked measures the entry. Old ordered ids are spare. So are unordered ids once some are evicted, because every
// push of such an id searches the database anyway. That does not apply to the few that the index may not have yet.
func (e *entry) usageLocked() usage {
	u := usage{tables: e.tableBytes}
	var newest, orderedBytes int64
	searches := false
	for i := range e.slices {
		s := &e.slices[i]
		if newest = max(newest, s.newest); s.evicted() {
			u.evicted, searches = u.evicted+s.ids, searches || !s.ordered()
		} else if s.ordered() {
			orderedBytes += s.table.bytes()
		}
	}
	searches = searches && (!e.indexed || e.tableBytes > 2*dedup.IndexStep*idBytes)
	for i := len(e.slices) - 1; i >= 0; i-- {
		switch s := &e.slices[i]; {
		case s.evicted():
		case s.ordered() && !e.needsAll && newest-s.newest >= keepOrdered.Milliseconds():
			u.spare, u.outdated, u.next = u.spare+s.table.bytes(), u.outdated+s.table.bytes(), i
		case !s.ordered() && searches:
			if u.spare += s.table.bytes(); u.outdated == 0 {
				u.next = i
			}
		case u.spare == 0 && s.ordered() == (2*orderedBytes >= u.tables): // the kind that takes more memory
			u.next = i
		}
	}
	return u
}

// evictSlice frees the entry's least valuable table, if it has one. The caller need not own the entry.
func (e *entry) evictSlice() {
	e.mu.Lock()
	defer e.mu.Unlock()
	u := e.usageLocked()
	if u.tables == 0 {
		return
	}
	s := &e.slices[u.next]
	e.countLocked(s, -1)
	s.table, e.needsAll = table{}, false
	into := e.lastSliceLocked(u.next, s.ordered())
	if into == nil || !into.evicted() || e.isFullLocked(into, s.newest, s.end) {
		e.countLocked(s, 1)
		return
	}
	e.countLocked(into, -1)
	into.newest, into.end, into.ids, into.keys = max(into.newest, s.newest), s.end, into.ids+s.ids, into.keys.Union(s.keys)
	e.countLocked(into, 1)
	e.slices = slices.Delete(e.slices, u.next, u.next+1)
}

// locate calls found for each range of offsets in which ids[i] may be stored, until found returns false.
func (e *entry) locate(ids []dedup.ID, found func(i int, from, to int64, evicted bool) bool) {
	low, high := dedup.Unknown, dedup.Unordered
	for i := range ids {
		low, high = min(low, ids[i].Key), max(high, ids[i].Key)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for k := range e.slices {
		s := &e.slices[k]
		if !s.keys.Overlaps(low, high) {
			continue
		}
		for i := range ids {
			id := &ids[i]
			offset, maybe := s.table.find(fingerprint(&id.Hash))
			if s.evicted() {
				maybe = !id.New && s.keys.Overlaps(id.Key, id.Key)
			}
			if maybe && !found(i, s.base+int64(offset), s.end, s.evicted()) {
				return
			}
		}
	}
}
