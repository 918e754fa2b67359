package fuse

import (
	"cmp"
	"slices"
	"time"

	"github.com/queengate/queengate/broker/store"
)

// holder waits for a lane or has it.
type holder struct {
	granted chan struct{} // closed when the lane is the holder's
	gaveUp  bool          // it waits no longer; guarded by Fuser.mu
}

// Held is partitions whose pushes wait, so that somebody else can write them and still use and feed the watermarks. It
// belongs to one goroutine.
type Held struct {
	f     *Fuser
	parts []heldPart // ascending by partition
}

type heldPart struct {
	store.Partition
	holder
	lane *lane // nil: not held, so nobody waits and nothing is known
}

// Hold waits until no segment of the partitions is in flight and keeps them until Release. Those with a dedup window
// become known first, if they are not and there is room. A holder joins the queues of all its partitions at once, so two
// cannot wait for each other; pushes that came before get their turn between two holders. A partition may occur once.
//
// A fuser that does not run, or no more, holds nothing: then nothing is vouched for.
func (f *Fuser) Hold(parts []store.Partition) *Held {
	h := f.queueFor(parts, false)
	h.wait(nil)
	return h
}

// HoldWithin is Hold for the partitions that become free within patience; Has says which. It does not wait for a
// partition that an earlier call gave up on and that has been busy since.
func (f *Fuser) HoldWithin(parts []store.Partition, patience time.Duration) *Held {
	h := f.queueFor(parts, true)
	timer := time.NewTimer(patience)
	defer timer.Stop()
	if h.wait(timer.C) {
		return h
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range h.parts {
		select {
		case <-h.parts[i].granted:
		default:
			h.parts[i].lane, h.parts[i].gaveUp = nil, true
		}
	}
	return h
}

func (f *Fuser) queueFor(parts []store.Partition, skipSlow bool) *Held {
	h := &Held{f: f, parts: make([]heldPart, len(parts))}
	for i := range parts {
		h.parts[i] = heldPart{Partition: parts[i], holder: holder{granted: make(chan struct{})}}
	}
	slices.SortFunc(h.parts, func(a, b heldPart) int { return cmp.Compare(a.ID, b.ID) })
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range h.parts {
		p := &h.parts[i]
		l := f.lanes[p.ID]
		if f.phase != running || l.another(&p.Partition) {
			continue
		}
		if l == nil {
			l = f.newLaneLocked(p.ID)
		}
		if skipSlow && slices.ContainsFunc(l.holders, func(w *holder) bool { return w.gaveUp }) {
			continue
		}
		p.lane, l.part, l.holders = l, p.Partition, append(l.holders, &p.holder)
		if l.state == laneIdle {
			f.settleLocked(l, time.Time{})
		}
	}
	return h
}

// wait reports whether all lanes were granted before the timeout.
func (h *Held) wait(timeout <-chan time.Time) bool {
	for i := range h.parts {
		if p := &h.parts[i]; p.lane != nil {
			select {
			case <-p.granted:
			case <-timeout:
				return false
			}
		}
	}
	return true
}

// grantLocked gives a lane that nobody holds to the first who waits for it, unless pushes have the turn. It reports
// whether it did.
func (f *Fuser) grantLocked(l *lane) bool {
	for len(l.holders) > 0 && l.holders[0].gaveUp {
		l.holders = slices.Delete(l.holders, 0, 1)
	}
	if len(l.holders) == 0 {
		return false
	}
	if l.wasHeld && l.waits() {
		l.wasHeld = false
		return false
	}
	w := l.holders[0]
	l.holders = slices.Delete(l.holders, 0, 1)
	l.state, l.wasHeld = laneHeld, true
	close(w.granted)
	return true
}

func (h *Held) part(partition int64) *heldPart {
	i, ok := slices.BinarySearchFunc(h.parts, partition, func(p heldPart, id int64) int { return cmp.Compare(p.ID, id) })
	if !ok || h.parts[i].lane == nil {
		return nil
	}
	return &h.parts[i]
}

// entry returns what the cache knows of a held partition, nil when that is nothing or was forgotten meanwhile.
func (h *Held) entry(p *heldPart) *entry {
	h.f.mu.Lock()
	defer h.f.mu.Unlock()
	if e := p.lane.entry; e != nil && !e.doomed {
		return e
	}
	return nil
}

// Vouched returns the watermark up to which nothing with one of the hashes, 16 bytes each, is stored within the
// partition's window: what a push of them may offer as verified. Its offset is -1 when nothing is known.
func (h *Held) Vouched(partition int64, hashes []byte) store.Watermark {
	p := h.part(partition)
	if p == nil || p.DedupWindow <= 0 {
		return nothing
	}
	e := h.entry(p)
	if !e.vouches(p.DedupWindow) {
		return nothing
	}
	verified := e.mark()
	for i := 0; i+16 <= len(hashes); i += 16 {
		if off, ok := e.find((*store.Hash)(hashes[i:])); ok {
			verified = verified.Below(off)
		}
	}
	return verified
}

// Has reports whether the partition is held, with exactly these properties.
func (h *Held) Has(partition *store.Partition) bool {
	p := h.part(partition.ID)
	return p != nil && p.Partition == *partition
}

// Unseen reports whether a held partition can take these hashes without a search of its past: it has no dedup window, or
// the cache knows the window and none of them.
func (h *Held) Unseen(partition int64, hashes []byte) bool {
	p := h.part(partition)
	if p == nil {
		return false
	}
	e := h.entry(p)
	return p.DedupWindow <= 0 || e.vouches(p.DedupWindow) && h.Vouched(partition, hashes) == e.mark()
}

// Stored tells that a segment with these hashes was committed, with that verdict.
func (h *Held) Stored(partition int64, hashes []byte, v *store.PushVerdict) {
	p := h.part(partition)
	if p == nil {
		return
	}
	e := h.entry(p)
	if e.learn(p.DedupWindow, v.Life, v.Base, len(hashes)/16, v.CreatedAt, func(k int) *store.Hash { return (*store.Hash)(hashes[16*k:]) }) {
		h.f.mu.Lock()
		h.f.rewoundLocked()
		h.f.mu.Unlock()
	}
}

// Release lets the pushes go on. A second call does nothing.
func (h *Held) Release() {
	f, now := h.f, time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range h.parts {
		l := h.parts[i].lane
		if l == nil {
			continue
		}
		h.parts[i].lane = nil
		if l.entry != nil {
			f.cache.account(l.entry, now)
		}
		f.settleLocked(l, now)
	}
}

// rewoundLocked empties the cache: the database is another one, or has less than it once had.
func (f *Fuser) rewoundLocked() {
	f.log.Warn("the database restarted, failed over or was restored; clearing the dedup cache")
	f.cache.clear()
}
