package groupcommit

import (
	"cmp"
	"slices"
	"time"

	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/store"
)

// holder is one call of Hold waiting for, or holding, one write queue.
type holder struct {
	granted chan struct{} // closed when it gets the write queue
	gaveUp  bool          // it has timed out; guarded by Committer.mu
}

// Held is a lock on the write queues of some partitions. Their pushes wait while the holder writes to them, and it can
// use and update their watermarks. One goroutine owns it.
type Held struct {
	committer *Committer
	parts     []heldPart // ascending by partition
}

type heldPart struct {
	store.Partition
	holder
	queue *writeQueue // nil if the partition is not held
}

// Hold waits until none of the partitions has a segment in flight, and locks them until Release. Each partition may be
// listed only once. The dedup cache of each is loaded first, if needed and if there is room.
//
// A holder queues for all its partitions atomically, so two holders cannot deadlock. Pending pushes get a turn between
// two holders. If the Committer is not running, Hold locks nothing and guarantees no watermark.
func (c *Committer) Hold(parts []store.Partition) *Held {
	h := c.queueFor(parts, false)
	h.wait(nil)
	return h
}

// HoldWithin is like Hold, but locks only the partitions that become free within patience; Has says which. It does not
// wait for a partition on which an earlier call timed out and that has been busy since.
func (c *Committer) HoldWithin(parts []store.Partition, patience time.Duration) *Held {
	h := c.queueFor(parts, true)
	timer := time.NewTimer(patience)
	defer timer.Stop()
	if h.wait(timer.C) {
		return h
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range h.parts {
		select {
		case <-h.parts[i].granted:
		default:
			h.parts[i].queue, h.parts[i].gaveUp = nil, true
		}
	}
	return h
}

func (c *Committer) queueFor(parts []store.Partition, skipSlow bool) *Held {
	h := &Held{committer: c, parts: make([]heldPart, len(parts))}
	for i := range parts {
		h.parts[i] = heldPart{Partition: parts[i], holder: holder{granted: make(chan struct{})}}
	}
	slices.SortFunc(h.parts, func(a, b heldPart) int { return cmp.Compare(a.ID, b.ID) })
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range h.parts {
		p := &h.parts[i]
		wq := c.queues[p.ID]
		if c.phase != running || wq.isOtherPartition(&p.Partition) {
			continue
		}
		if wq == nil {
			wq = c.newQueueLocked(p.ID)
		}
		if skipSlow && slices.ContainsFunc(wq.holders, func(w *holder) bool { return w.gaveUp }) {
			continue
		}
		p.queue, wq.part, wq.holders = wq, p.Partition, append(wq.holders, &p.holder)
		if wq.state == queueIdle {
			c.scheduleLocked(wq, time.Time{})
		}
	}
	return h
}

// wait reports whether all write queues were granted before the timeout.
func (h *Held) wait(timeout <-chan time.Time) bool {
	for i := range h.parts {
		if p := &h.parts[i]; p.queue != nil {
			select {
			case <-p.granted:
			case <-timeout:
				return false
			}
		}
	}
	return true
}

// grantLocked gives a free write queue to its first waiting holder, unless it is the pushes' turn. It reports whether it
// did.
func (c *Committer) grantLocked(wq *writeQueue) bool {
	for len(wq.holders) > 0 && wq.holders[0].gaveUp {
		wq.holders = slices.Delete(wq.holders, 0, 1)
	}
	if len(wq.holders) == 0 {
		return false
	}
	if wq.wasHeld && wq.hasPushes() {
		wq.wasHeld = false
		return false
	}
	w := wq.holders[0]
	wq.holders = slices.Delete(wq.holders, 0, 1)
	wq.state, wq.wasHeld = queueHeld, true
	close(w.granted)
	return true
}

func (h *Held) part(partition int64) *heldPart {
	i, ok := slices.BinarySearchFunc(h.parts, partition, func(p heldPart, id int64) int { return cmp.Compare(p.ID, id) })
	if !ok || h.parts[i].queue == nil {
		return nil
	}
	return &h.parts[i]
}

// entry returns the cache entry of a held partition, or nil if it has none or it was dropped.
func (h *Held) entry(p *heldPart) *entry {
	h.committer.mu.Lock()
	defer h.committer.mu.Unlock()
	if e := p.queue.entry; e != nil && !e.dropped {
		return e
	}
	return nil
}

// Check returns the watermark up to which the cache guarantees that the partition's window has none of the ids, for use as
// store.Segment.Verified. Its offset is -1 if the cache guarantees nothing. unseen reports that the held partition can store the ids
// without a search for duplicates: it has no dedup window, or its window is cached and has none of them.
func (h *Held) Check(partition int64, ids []dedup.ID) (verified store.Watermark, unseen bool) {
	p := h.part(partition)
	if p == nil || p.DedupWindow <= 0 {
		return noWatermark, p != nil
	}
	h.committer.mu.Lock()
	h.committer.cache.attach(p.queue) // a reload may have replaced its entry
	e := p.queue.entry
	h.committer.mu.Unlock()
	if !e.covers(p.DedupWindow) {
		return noWatermark, false
	}
	verified = e.watermarkFor(ids)
	return verified, verified == e.watermark()
}

// Search is Check that blocks to read the ids for which the cache has no room, so that the caller's statement need not
// search them under its locks. If that read fails, it returns the watermark of Check. So it does for ids that are all Reusable,
// unless the index covers them.
func (h *Held) Search(partition int64, ids []dedup.ID) store.Watermark {
	verified, unseen := h.Check(partition, ids)
	p := h.part(partition)
	if unseen || p == nil {
		return verified
	}
	e, reusable := h.entry(p), !slices.ContainsFunc(ids, func(id dedup.ID) bool { return !id.Reusable })
	if reusable && (e == nil || !e.indexed) {
		return verified
	}
	for s := h.committer.newSearch(p.Partition, e, ids, verified); s.overflow; {
		done, err := h.committer.advanceSearch(s, p.queue)
		if err != nil || reusable && !done && s.scans && e.verified-s.indexedTo > maxPage {
			break
		}
		if done {
			for _, offset := range s.matches {
				s.verified = s.verified.Below(offset)
			}
			return s.verified
		}
	}
	return verified
}

// Has reports whether the partition is held, with exactly these properties.
func (h *Held) Has(partition *store.Partition) bool {
	p := h.part(partition.ID)
	return p != nil && p.Partition == *partition
}

// StoredSegment adds the ids of a committed segment to the cache.
func (h *Held) StoredSegment(s *store.Segment, v *store.PushVerdict) {
	if p := h.part(s.PartitionID); p != nil && h.entry(p).learn(p.DedupWindow, s, v) {
		h.committer.mu.Lock()
		h.committer.clearStaleCacheLocked()
		h.committer.mu.Unlock()
	}
}

// ExpectOtherWriters is for a holder that stores nothing, and so never learns what others have stored. It makes the next use of
// each cache load that, at most once a second.
func (h *Held) ExpectOtherWriters() {
	now := time.Now()
	for i := range h.parts {
		if p := &h.parts[i]; p.queue != nil {
			if e := h.entry(p); e != nil && e.complete && now.Sub(e.expected) >= time.Second {
				e.stale, e.expected = true, now
			}
		}
	}
}

// Release unlocks the write queues. A second call does nothing.
func (h *Held) Release() {
	c, now := h.committer, time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range h.parts {
		wq := h.parts[i].queue
		if wq == nil {
			continue
		}
		h.parts[i].queue = nil
		if wq.entry != nil {
			c.cache.account(wq.entry, now)
		}
		c.scheduleLocked(wq, now)
	}
}

// clearStaleCacheLocked empties the cache after the database has changed incarnation or lost data.
func (c *Committer) clearStaleCacheLocked() {
	c.log.Warn("the database restarted, failed over or was restored; clearing the dedup cache")
	c.cache.clear()
}
