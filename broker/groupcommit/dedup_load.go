package groupcommit

import (
	"context"
	"errors"
	"time"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/store"
)

// A partition's cache entry becomes complete in one of two ways. If this broker stores the partition's first message, it
// has seen every id. Otherwise it loads the window from the table of transaction id hashes (the sidecar), while only that
// partition's pushes wait. Of the offsets that the index covers, it loads only the ranges of keys, as evicted slices.
//
// The load needs no lock. Rows are immutable and commit in offset order, so the result is complete up to its last row,
// and the next push searches only after that. This takes the expensive part of the search out of the row lock. If another
// broker has written since, only the gap is loaded. A load gives up its slot after each page, so a large window does not
// delay other partitions.

// loadChunk is how many bytes a load reads between checks for room. It is capped at a sixteenth of the cache.
const loadChunk = 256 << 10

// needsLoadLocked reports whether the partition's cache entry should be loaded before its next push. It sets now if that
// is zero and needed.
func (c *Committer) needsLoadLocked(wq *writeQueue, now *time.Time) bool {
	e := wq.entry
	if e == nil || wq.part.DedupWindow <= 0 || c.phase >= draining || e.covers(wq.part.DedupWindow) && !e.stale {
		return false
	}
	if now.IsZero() {
		*now = time.Now()
	}
	if now.Before(e.notBefore) {
		return false
	}
	if !e.complete && !c.cache.makeRoom(e.tenant, *now) {
		e.notBefore, e.noRoom = now.Add(noRoomPause), true
		return false
	}
	return true
}

// startLoadsLocked starts waiting loads while there are free slots.
func (c *Committer) startLoadsLocked() {
	for c.phase == running && c.loads.active < c.loads.limit {
		wq := c.loads.next()
		if wq == nil {
			return
		}
		c.loads.active++
		part, page := wq.part, &dedup.Page{Offsets: maxPage, SkipIndexed: dedup.IndexStep}
		if wq.entry.complete && wq.entry.usage.evicted == 0 {
			page.SkipIndexed = maxPage // one page of another broker's ids costs less than searches for a whole window
		}
		if time.Since(c.cache.fullAt) < keepOrdered && !wq.entry.needsAll {
			page.SkipOrdered = keepOrdered // they would only be evicted
		}
		c.workers.Go(func() { c.load(c.loadCtx, wq, part, page) })
	}
}

// load adds a page to a write queue's cache entry, and then releases the queue.
func (c *Committer) load(ctx context.Context, wq *writeQueue, part store.Partition, page *dedup.Page) {
	e := wq.entry
	fresh := !e.covers(part.DedupWindow)
	if fresh {
		e.reset(part.DedupWindow)
	}
	err := c.fill(dbwork.ForTenant(ctx, part.Tenant), &part, e, page)
	now := time.Now()

	c.mu.Lock()
	defer c.mu.Unlock()
	c.loads.active--
	if page.Remaining > 0 {
		wq.delayedAt = now
	}
	switch {
	case err == nil && fresh:
		c.stats.Hydrations++
	case err == nil:
		c.stats.TopUps++
	case errors.Is(err, errNoRoom): // the cache has emptied the entry
		c.stats.ReadErrors++
	case errors.Is(err, errNewIncarnation): // load again before the next push
		e.reset(part.DedupWindow)
		c.clearStaleCacheLocked()
	default:
		c.stats.ReadErrors++
		e.notBefore = now.Add(loadPause)
		if fresh {
			e.reset(part.DedupWindow)
		}
		if ctx.Err() == nil {
			c.log.Warn("cannot fill the dedup cache; pushes to the partition check the database instead", "partition", part.ID, "err", err)
		}
	}
	c.cache.account(e, now)
	c.scheduleLocked(wq, now)
	c.startLoadsLocked()
}

var (
	errNoRoom         = errors.New("the dedup cache is full")
	errNewIncarnation = errors.New("dedup cache is stale: database restarted, failed over or was restored")
)

// fill adds the rows after the entry's watermark and advances it. A partial load leaves the watermark unchanged.
func (c *Committer) fill(ctx context.Context, part *store.Partition, e *entry, page *dedup.Page) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	uncharged, full := 0, false
	read := store.SidecarRead{Tenant: part.Tenant, Partition: part.ID, Window: e.window, After: e.verified, Page: page}
	upTo, err := readPage(ctx, c.db, read, func(row store.SidecarRow) {
		if full {
			return
		}
		e.add(&row)
		if uncharged += len(row.Hashes); int64(uncharged) >= min(loadChunk, c.cache.limit/16) {
			uncharged = 0
			c.mu.Lock()
			full = !c.cache.account(e, time.Now())
			c.mu.Unlock()
			if full {
				cancel() // canceling a read is always safe
			}
		}
	})
	switch {
	case full:
		return errNoRoom
	case err != nil:
		return err
	case e.complete && e.incarnation != upTo.Incarnation:
		return errNewIncarnation
	}
	if page.Indexed {
		e.markIndexed()
	}
	e.verified = max(e.verified, upTo.Offset, e.top)
	e.top, e.incarnation = e.verified, upTo.Incarnation
	e.complete, e.stale = true, page.Remaining > 0
	return nil
}
