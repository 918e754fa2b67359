package groupcommit

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/store"
)

const (
	// A search doubles its pages from firstPage to maxPage offsets, which is 1 MiB of hashes.
	firstPage = 256
	maxPage   = 1 << 16
	// maxSearches is how often a batch is searched for before the database does the rest, in a blocking call.
	maxSearches = 3
	// The cache is too small after overflowSearches searches of evicted ids, until overflowQuiet passes without one.
	overflowSearches = 10
	overflowQuiet    = time.Minute
	// A search of evicted or unknown ids begins in the index, unless it covers at most this many offsets.
	maxWithoutIndex = 2 * firstPage
)

// search looks for ids among a partition's stored hashes, a page at a time and without a lock. It reads only where neither the
// cache nor the index can rule an id out, and only until it has found it.
type search struct {
	part      store.Partition
	ids       []dedup.ID
	wanted    map[store.Hash][]dedup.Offsets // where the ids without a match may be; one range each before the lookup
	matches   map[store.Hash]int64
	verified  store.Watermark // once it is done, only the matches are stored up to this
	after     int64           // it has read up to this offset
	page      int64
	toEnd     bool  // it must read up to the partition's last offset, and has not yet
	overflow  bool  // it looks for ids that are not in the cache
	scans     bool  // it may read offsets that the index does not cover
	lookedUp  int   // how many fingerprints it has looked up in the index
	indexedTo int64 // the last offset in the index, or -1
	hashes    int   // how many it has read
}

// newSearch plans a search for ids, none of which is stored up to verified. e may be nil.
func (c *Committer) newSearch(part store.Partition, e *entry, ids []dedup.ID, verified store.Watermark) *search {
	s := &search{
		part: part, ids: ids, wanted: map[store.Hash][]dedup.Offsets{}, matches: map[store.Hash]int64{}, verified: verified, after: verified.Offset,
		page: firstPage, toEnd: true, overflow: c.cache.limit < 0 || e != nil && e.noRoom, scans: true, indexedTo: -1,
	}
	if e.covers(part.DedupWindow) && (verified.Offset < 0 || verified.Incarnation == e.incarnation) {
		s.verified, s.toEnd = store.Watermark{Offset: max(e.verified, verified.Offset), Incarnation: e.incarnation}, e.stale
		e.locate(ids, func(i int, from, to int64, evicted bool) bool {
			s.want(&ids[i], from, to)
			s.overflow = s.overflow || evicted
			return true
		})
	}
	for i := range ids {
		if s.toEnd && !ids[i].New {
			s.want(&ids[i], s.verified.Offset+1, math.MaxInt64)
		}
	}
	return s
}

func (s *search) want(id *dedup.ID, from, to int64) {
	if o := s.wanted[id.Hash]; o != nil {
		o[0] = dedup.Offsets{From: min(from, o[0].From), To: max(to, o[0].To)}
	} else {
		s.wanted[id.Hash] = []dedup.Offsets{{From: from, To: to}}
	}
}

// unread returns the first offset that remains to be read, and the end of the ranges that begin within reach of it. It returns false if
// none remains.
func (s *search) unread(reach int64) (dedup.Offsets, bool) {
	next := dedup.Offsets{From: math.MaxInt64, To: -1}
	for _, ranges := range s.wanted {
		for _, o := range ranges {
			if o.To > s.after {
				next.From = min(next.From, max(o.From, s.after+1))
			}
		}
	}
	for _, ranges := range s.wanted {
		for _, o := range ranges {
			if o.To > s.after && o.From-next.From <= reach {
				next.To = max(next.To, o.To)
			}
		}
	}
	return next, next.To >= 0
}

// step searches the index or reads one page, and reports whether the search is done.
func (s *search) step(ctx context.Context, db Pusher) (done bool, err error) {
	if s.lookedUp == 0 && (s.overflow || s.toEnd) {
		if all, more := s.unread(math.MaxInt64); more && all.To-all.From >= maxWithoutIndex {
			return s.lookUp(ctx, db, all)
		}
	}
	page := &dedup.Page{ExactWindow: true}
	if next, more := s.unread(firstPage); more {
		s.after, page.Offsets = next.From-1, min(s.page-1, next.To-next.From)+1
	} else if !s.toEnd { // otherwise an empty page gives the last offset
		return true, nil
	}
	upTo, err := s.read(ctx, db, page)
	if err != nil {
		return false, err
	}
	s.page = min(2*s.page, maxPage)
	if _, more := s.unread(0); more && page.Remaining > 0 {
		return false, nil
	}
	if s.toEnd {
		s.verified.Offset = upTo.Offset + page.Remaining
	}
	return true, nil
}

func (s *search) read(ctx context.Context, db Pusher, page *dedup.Page) (store.Watermark, error) {
	read := store.SidecarRead{Tenant: s.part.Tenant, Partition: s.part.ID, Window: s.part.DedupWindow, After: s.after, Page: page}
	upTo, err := readPage(ctx, db, read, s.match)
	switch {
	case err != nil:
		return upTo, err
	case upTo.Incarnation != s.verified.Incarnation && s.verified != noWatermark:
		return upTo, errNewIncarnation
	}
	s.after, s.verified.Incarnation = max(s.after, upTo.Offset), upTo.Incarnation
	return upTo, nil
}

// lookUp narrows the wanted offsets, which lie within all, to those that the index cannot rule out.
func (s *search) lookUp(ctx context.Context, db Pusher, all dedup.Offsets) (done bool, err error) {
	lookup := &dedup.Lookup{To: all.To}
	for i := range s.ids {
		if id := &s.ids[i]; s.wanted[id.Hash] != nil {
			lookup.Fingerprints = id.AppendFingerprints(lookup.Fingerprints)
		}
	}
	slices.Sort(lookup.Fingerprints)
	lookup.Fingerprints = slices.Compact(lookup.Fingerprints)
	s.after, s.lookedUp, s.scans = all.From-1, len(lookup.Fingerprints), false
	if _, err := s.read(ctx, db, &dedup.Page{ExactWindow: true, Lookup: lookup}); err != nil {
		return false, err
	}
	if n := len(lookup.Indexed); n > 0 {
		s.indexedTo = lookup.Indexed[n-1].To
	}
	narrowed := make(map[store.Hash][]dedup.Offsets, len(s.wanted))
	var buffer [2]int64
	for i := range s.ids {
		if id := &s.ids[i]; s.wanted[id.Hash] != nil {
			candidates, unindexed := s.wanted[id.Hash], true
			if id.Key != dedup.Unknown {
				candidates, unindexed = lookup.Candidates(id.AppendFingerprints(buffer[:0]), candidates[0])
			}
			narrowed[id.Hash], s.scans = candidates, s.scans || unindexed
		}
	}
	s.wanted = narrowed
	_, more := s.unread(0)
	return !more && !s.toEnd, nil
}

// cost is the search's work so far, in hashes read.
func (s *search) cost() int64 {
	return int64(s.hashes + min(s.lookedUp, 1)*lookupCost + s.lookedUp*fingerprintCost)
}

func (s *search) match(row store.SidecarRow) {
	for i := range len(row.Hashes) / 16 {
		hash := store.Hash(row.Hashes[16*i:])
		if _, ok := s.wanted[hash]; ok {
			s.matches[hash] = row.Base + int64(i)
			delete(s.wanted, hash)
		}
	}
	s.after, s.hashes = max(s.after, row.End), s.hashes+len(row.Hashes)/16
}

// readPage reads a page of hashes, and turns a panic into an error.
func readPage(ctx context.Context, db Pusher, read store.SidecarRead, each func(store.SidecarRow)) (upTo store.Watermark, err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("read sidecar of partition %d: panic: %v", read.Partition, v)
		}
	}()
	return db.Sidecar(ctx, read, each)
}

// advanceSearch is step with the statistics and the detection of a cache that is too small. The caller owns wq.
func (c *Committer) advanceSearch(s *search, wq *writeQueue) (done bool, err error) {
	began, before := time.Now(), s.hashes
	done, err = s.step(dbwork.ForTenant(context.WithoutCancel(c.loadCtx), s.part.Tenant), c.db)
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stats.SearchedIDs += uint64(s.hashes - before)
	c.stats.SearchTime += now.Sub(began)
	if s.indexedTo >= 0 {
		wq.entry.markIndexed()
	}
	long := s.overflow && s.scans && s.hashes > firstPage
	if long {
		wq.delayedAt = now
	}
	if !done || !s.overflow {
		return done, err
	}
	if temporary := c.reloadIfDueLocked(s, wq.entry, now); long && !temporary && len(s.wanted) > 0 { // a late retry finds all its ids
		c.noteOverflowLocked(s, now)
	}
	return done, err
}

// noteOverflowLocked counts a long search for new ids that a larger cache would have saved. If those keep coming, it warns.
func (c *Committer) noteOverflowLocked(s *search, now time.Time) {
	if now.Sub(c.overflowAt) >= overflowQuiet {
		c.overflows = 0
	}
	c.overflows, c.overflowAt = c.overflows+1, now
	if c.overflows < overflowSearches {
		return
	}
	if now.Sub(c.warnedAt) >= overflowQuiet {
		c.warnedAt = now
		log := c.log
		if t := c.cache.largest.First(); t != nil {
			log = log.With("largest_tenant", t.id, "largest_tenant_bytes", t.bytes)
		}
		log.Warn("the dedup cache is too small, so pushes search the database; raise broker.dedup_cache_mb, "+
			"shorten the queue's dedupWindowSeconds, or use generated or UUIDv7 transaction ids",
			"tenant", s.part.Tenant, "queue", s.part.Queue, "window_seconds", s.part.DedupWindow.Seconds(),
			"ids_read", s.hashes, "cache_bytes", max(0, c.cache.limit))
	}
}

// searchPage continues the search for an unverified batch. The caller owns its write queue.
// If the search fails, the batch's blocking call searches instead, or reports the database's error.
func (c *Committer) searchPage(bt *batch) {
	if bt.search == nil {
		ids := make([]dedup.ID, len(bt.live))
		for k, i := range bt.live {
			ids[k] = *bt.items[i].id()
		}
		bt.search = c.newSearch(bt.part, bt.queue.entry, ids, bt.verified)
	}
	switch done, err := c.advanceSearch(bt.search, bt.queue); {
	case err != nil:
		bt.search, bt.unverified, bt.alone = nil, false, true
	case done:
		for _, i := range bt.live {
			it := &bt.items[i]
			if offset, ok := bt.search.matches[it.id().Hash]; ok {
				it.match, it.matched = offset, true
			}
		}
		bt.verified, bt.search, bt.unverified = bt.search.verified, nil, false
	}
}

// searchesFirst reports whether a new batch should search the index at once, because the database would refuse it.
func (bt *batch) searchesFirst() bool {
	e := bt.entry
	return bt.suspect && len(bt.live) > 0 && e.covers(bt.part.DedupWindow) && e.indexed && e.verified-bt.verified.Offset > dedup.IndexStep
}

// matches returns store.Segment.Matches for a part.
func (p *part) matches() (all []store.Dup) {
	if p.batch.searches == 0 {
		return nil
	}
	for k, i := range p.live {
		if it := &p.batch.items[i]; it.matched {
			all = append(all, store.Dup{Frame: k, Offset: it.match})
		}
	}
	return all
}

// dropMatches forgets the matches that the database has not confirmed, and returns the watermark that holds without them.
// Such a match has left the window, but a later copy of its id may not have.
func (p *part) dropMatches() store.Watermark {
	verified := p.batch.verified
	for _, i := range p.live {
		if it := &p.batch.items[i]; it.matched && !it.done {
			verified, it.matched = verified.Below(it.match), false
		}
	}
	return verified
}

// unverified schedules a search for a part that the database has refused to search in a shared commit.
func (w *worker) unverified(p *part, v *store.PushVerdict) {
	bt, verified := p.batch, p.dropMatches()
	if verified.Incarnation != v.Incarnation {
		verified = noWatermark
	}
	bt.keep(p.live, verified)
	bt.searches++
	bt.unverified, bt.alone = bt.searches <= maxSearches, bt.searches > maxSearches
	w.compareWatermark(bt.queue.entry, v)
}
