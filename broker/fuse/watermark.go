package fuse

import (
	"math"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/pg"
)

// entry is the dedup cache of one partition. While it is complete, it has every transaction id in the window up to offset
// verified. It may have false positives but no false negatives: an id that it lacks is not stored up to verified, and an
// id that it has is not stored before the offset that find returns.
//
// Ids arrive in offset order and are kept in time slices, each an eighth of the window. A slice is dropped once its
// newest id has left the window. A partition with little traffic fills one slice per window instead, so it holds only a
// few small arrays. Ages come from created_at, which never decreases within a partition, so the broker's clock plays no
// part.
type entry struct {
	partition int64
	uid       uuid.UUID
	window    time.Duration
	complete  bool
	stale     bool    // another broker has written after verified: load the gap before the next push
	verified  int64   // the watermark
	life      pg.Life // the database incarnation that the ids came from
	top       int64   // the highest offset added
	slices    []slice
	bytes     int64     // of the slices
	notBefore time.Time // no load before this time
	expected  time.Time // when ExpectOtherWriters last made it stale

	// Guarded by Fuser.mu (see cache).
	pinned     bool // a write queue is using it
	dropped    bool // removed from the cache; it must not be used for another push
	charge     int64
	usedAt     time.Time
	prev, next *entry
}

const (
	sliceParts = 8
	// minSliceIDs is how many ids a slice takes before another begins within the window.
	minSliceIDs = 32
	// skew is how much longer than the window ids are kept.
	skew = 5 * time.Second
	// sliceBytes is the memory charged for a slice without its arrays.
	sliceBytes = 80
)

// reset empties the entry, to be filled for window.
func (e *entry) reset(window time.Duration) {
	e.window, e.complete, e.stale, e.life = window, false, false, 0
	e.verified, e.top = -1, -1
	e.slices, e.bytes = nil, 0
}

// covers reports whether the entry's watermark is valid for a dedup window of this length.
func (e *entry) covers(window time.Duration) bool {
	return e != nil && e.complete && window <= e.window
}

// watermark returns the watermark of a complete entry.
func (e *entry) watermark() store.Watermark { return store.Watermark{Offset: e.verified, Life: e.life} }

// learn records n ids stored from offset base by the given database incarnation. It reports whether the database has
// changed incarnation or lost data. e may be nil.
func (e *entry) learn(window time.Duration, life pg.Life, base int64, n int, createdAt time.Time, hash func(k int) *store.Hash) (rewound bool) {
	switch {
	case e == nil:
		return false
	case e.complete && (base <= e.verified || life != e.life):
		return true
	case e.complete && base > e.verified+1:
		e.stale = true
		return false
	case !e.complete && base != 0:
		return false
	case !e.complete: // the partition's first message, so there are no other ids
		e.reset(window)
		e.complete, e.life = true, life
	}
	for k := range n {
		e.add(hash(k), base+int64(k), createdAt)
	}
	e.verified = base + int64(n) - 1
	return false
}

// add records the id stored at offset. Offsets at or below top are known and skipped.
func (e *entry) add(h *store.Hash, offset int64, createdAt time.Time) {
	if offset <= e.top {
		return
	}
	e.top = offset
	at := createdAt.UnixMilli()
	s := e.current(at, offset)
	before := s.table.bytes()
	s.newest = max(s.newest, at)
	s.table.add(fingerprint(h), uint32(offset-s.base))
	e.bytes += s.table.bytes() - before
}

// current returns the slice for an id created at the given time. When it starts a new slice, it drops those that have
// left the window.
func (e *entry) current(at, offset int64) *slice {
	if n := len(e.slices); n > 0 {
		s := &e.slices[n-1]
		age, window := at-s.start, e.window.Milliseconds()
		full := age >= window/sliceParts && s.table.n >= minSliceIDs
		if !full && age < window && offset-s.base <= math.MaxUint32 {
			return s
		}
	}
	cutoff := at - (e.window + skew).Milliseconds()
	drop := 0
	for drop < len(e.slices) && e.slices[drop].newest < cutoff {
		e.bytes -= e.slices[drop].table.bytes() + sliceBytes
		drop++
	}
	if drop > 0 {
		kept := copy(e.slices, e.slices[drop:])
		clear(e.slices[kept:])
		e.slices = e.slices[:kept]
	}
	e.slices = append(e.slices, slice{start: at, newest: at, base: offset})
	e.bytes += sliceBytes
	return &e.slices[len(e.slices)-1]
}

// find returns a lower bound on the offset at which the id is stored, or false if it is not stored.
func (e *entry) find(h *store.Hash) (int64, bool) {
	fp := fingerprint(h)
	for i := range e.slices {
		s := &e.slices[i]
		if off, ok := s.table.find(fp); ok {
			return s.base + int64(off), true
		}
	}
	return 0, false
}

// slice holds the ids of one time interval.
type slice struct {
	start, newest int64 // created_at of its first and of its latest id, Unix milliseconds
	base          int64 // offset of its first id
	table         table
}
