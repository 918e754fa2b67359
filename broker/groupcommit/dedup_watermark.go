package groupcommit

import (
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/pg"
)

// entry is the dedup cache of one partition. While it is complete, it covers every transaction id in the window up to
// offset verified. It may have false positives but no false negatives: up to verified, an id is stored only where locate
// says that it may be.
//
// Ids arrive in offset order and are kept in time slices, each up to an eighth of the window. A slice is dropped once its
// newest id has left the window. A partition with little traffic fills one slice per window instead, so it holds only a
// few small arrays. Ages come from created_at, which never decreases within a partition, so the broker's clock plays no
// part.
type entry struct {
	partition   int64
	uid         uuid.UUID
	window      time.Duration
	complete    bool
	noRoom      bool           // it is empty because it did not fit
	stale       bool           // there are rows after verified: load them before the next push
	verified    int64          // the watermark
	incarnation pg.Incarnation // the database incarnation that the ids came from
	top         int64          // the highest offset added
	reloadedAt  time.Time      // when its last reload began or ended
	resetAt     time.Time      // when it was last emptied to get its unindexed ids back
	searches    int            // of its evicted ids, since its last reload
	searchCost  int64          // and their sum of search.cost
	notBefore   time.Time      // no load before this time
	expected    time.Time      // when ExpectOtherWriters last made it stale

	// mu lets the cache evict slices of a pinned entry. It guards these fields and changes of window, and comes after Committer.mu.
	mu                     sync.Mutex
	slices                 []slice
	bytes, tableBytes, ids int64 // sums over the slices
	indexed                bool  // the partition is known to have an index

	// Guarded by Committer.mu (see cache).
	needsAll   bool // its ordered ids do not arrive in order, so none is spare
	dropped    bool // removed from the cache; it must not be used for another push
	charge     int64
	usage      usage // as of the last change of charge
	tenant     *tenantCache
	usedAt     time.Time
	unusedAt   time.Time // from when any tenant may evict it
	prev, next *entry    // nil while it is pinned, which means that a write queue is using it

	inVictims, inOutdated, inUnused int // its positions in these heaps
}

// reset empties the entry, to be filled for window.
func (e *entry) reset(window time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.window, e.complete, e.stale, e.noRoom, e.incarnation = window, false, false, false, 0
	e.verified, e.top = -1, -1
	e.slices, e.bytes, e.tableBytes, e.ids = nil, 0, 0, 0
}

// markIndexed records that the partition has an index. e may be nil.
func (e *entry) markIndexed() {
	if e != nil {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.indexed = true
	}
}

// covers reports whether the entry's watermark is valid for a dedup window of this length.
func (e *entry) covers(window time.Duration) bool {
	return e != nil && e.complete && window <= e.window
}

// watermark returns the watermark of a complete entry.
func (e *entry) watermark() store.Watermark {
	return store.Watermark{Offset: e.verified, Incarnation: e.incarnation}
}

// watermarkFor returns the watermark up to which none of ids is stored.
func (e *entry) watermarkFor(ids []dedup.ID) store.Watermark {
	verified := e.watermark()
	e.locate(ids, func(_ int, from, _ int64, evicted bool) bool {
		verified = verified.Below(from)
		return !evicted // an evicted slice matches from its base, and later slices start after that
	})
	return verified
}

// learn records the ids of a stored segment. It reports whether the database has changed incarnation or lost data. e may
// be nil.
func (e *entry) learn(window time.Duration, s *store.Segment, v *store.PushVerdict) (rewound bool) {
	base, incarnation := v.Base, v.Incarnation
	switch {
	case e == nil:
		return false
	case e.complete && (base <= e.verified || incarnation != e.incarnation):
		return true
	case e.complete && base > e.verified+1:
		e.stale = true
		return false
	case !e.complete && base != 0:
		return false
	case !e.complete: // the partition's first message, so there are no other ids
		e.reset(window)
		e.complete, e.incarnation = true, incarnation
	}
	e.verified = base + int64(len(s.Hashes)/16) - 1
	e.add(&store.SidecarRow{Base: base, End: e.verified, CreatedAt: v.CreatedAt, Hashes: s.Hashes, IDRanges: s.IDRanges})
	return false
}
