package groupcommit

import (
	"encoding/binary"
	"math/bits"
	"math/rand/v2"
	"slices"

	"github.com/queengate/queengate/broker/store"
)

// table maps fingerprints of transaction ids to the earliest offset at which they may be stored, in about 10 bytes each.
//
// A slot holds 48 bits of fingerprint above 16 bits of offset, rounded down when offsets need more. Both rounding and
// a collision only make the database search more, so neither can change a verdict.
//
// It is an ordered hash table: slots descend along a probe sequence, so a search ends at the first smaller one. That
// keeps misses short when nine tenths are full.
type table struct {
	slots []uint64 // 0 is empty
	n     int
	shift uint8 // low bits dropped from offsets
}

const offsetMask = 1<<16 - 1

// secret keeps clients from choosing transaction ids that collide in one slot.
var secret = rand.Uint64() | 1

// fingerprint is never zero and leaves the offset bits clear.
func fingerprint(h *store.Hash) uint64 {
	return max(binary.LittleEndian.Uint64(h[:8])*secret&^offsetMask, offsetMask+1)
}

func (t *table) bytes() int64 { return int64(len(t.slots)) * 8 }

// add records a fingerprint, unless it is known. Offsets must ascend.
func (t *table) add(fp uint64, off uint32) {
	for ; off>>t.shift > offsetMask; t.shift++ {
		for i, s := range t.slots {
			t.slots[i] = s&^offsetMask | s&offsetMask>>1
		}
	}
	if 10*(t.n+1) > 9*len(t.slots) {
		t.grow()
	}
	if i := t.seek(fp); t.slots[i]&^offsetMask != fp {
		t.insert(i, fp|uint64(off>>t.shift))
		t.n++
	}
}

func (t *table) find(fp uint64) (off uint32, ok bool) {
	if t.n == 0 {
		return 0, false
	}
	s := t.slots[t.seek(fp)]
	return uint32(s&offsetMask) << t.shift, s&^offsetMask == fp
}

// seek returns the slot that holds fp or would take it. Larger fingerprints start earlier, so the slots are nearly sorted
// and grow copies them in order.
func (t *table) seek(fp uint64) int {
	home, _ := bits.Mul64(^fp, uint64(len(t.slots)))
	i := int(home)
	for t.slots[i] > fp|offsetMask {
		i = t.next(i)
	}
	return i
}

// insert puts s in slot i and moves what it displaces further along.
func (t *table) insert(i int, s uint64) {
	for ; s != 0; i = t.next(i) {
		t.slots[i], s = max(t.slots[i], s), min(t.slots[i], s)
	}
}

func (t *table) next(i int) int {
	if i++; i < len(t.slots) {
		return i
	}
	return 0
}

// grow adds a quarter, and whatever the allocator rounds that up to.
func (t *table) grow() {
	old := t.slots
	t.slots = slices.Grow([]uint64(nil), len(old)+len(old)/4+4)
	t.slots = t.slots[:cap(t.slots)]
	for _, s := range old {
		if s != 0 {
			t.insert(t.seek(s&^offsetMask), s)
		}
	}
}
