package groupcommit

import (
	"fmt"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
)

// addHash adds a row with one unordered id.
func (e *entry) addHash(h *store.Hash, offset int64, at time.Time) {
	e.add(&store.SidecarRow{Base: offset, End: offset, CreatedAt: at, Hashes: h[:], IDRanges: []byte{0}})
}

// find returns the first offset at which an unordered id may be stored.
func (e *entry) find(h *store.Hash) (offset int64, ok bool) {
	e.locate([]dedup.ID{{Hash: *h}}, func(_ int, from, _ int64, _ bool) bool {
		offset, ok = from, true
		return false
	})
	return offset, ok
}

// The cache has no false negatives within the window, and find never returns an offset after the first occurrence.
func TestCacheEntryKeepsEveryIDInItsWindow(t *testing.T) {
	t.Parallel()
	type stored struct {
		offset int64
		at     time.Time
	}
	rapid.Check(t, func(t *rapid.T) {
		window := time.Duration(rapid.Int64Range(1, 7200).Draw(t, "window")) * time.Second
		e := &entry{}
		e.reset(window)
		now := time.UnixMilli(1_700_000_000_000)
		model := map[store.Hash][]stored{}
		offset := int64(0)
		steps := rapid.IntRange(1, 60).Draw(t, "steps")
		for range steps {
			now = now.Add(time.Duration(rapid.Int64Range(0, int64(window)/4).Draw(t, "elapsed")))
			for range rapid.IntRange(0, 80).Draw(t, "burst") {
				h := segment.HashID(fmt.Sprint(rapid.IntRange(0, 3000).Draw(t, "id")))
				e.addHash(&h, offset, now)
				model[h] = append(model[h], stored{offset, now})
				offset++
			}
			if rapid.IntRange(0, 9).Draw(t, "evict") == 9 {
				e.evictSlice()
			}
			since, evicted := now.Add(-window), e.usageLocked().evicted > 0
			for h, all := range model {
				got, ok := e.find(&h)
				for _, s := range all {
					if s.at.Before(since) {
						continue
					}
					if !ok || got > s.offset {
						t.Fatalf("find = %d, %v; stored at %d, %v inside the window", got, ok, s.offset, now.Sub(s.at))
					}
					break
				}
				if ok && !evicted && got > all[len(all)-1].offset {
					t.Fatalf("find = %d, but it was never stored behind %d", got, all[len(all)-1].offset)
				}
			}
			var bytes int64
			for _, s := range e.slices {
				bytes += s.bytes()
			}
			if bytes != e.bytes {
				t.Fatalf("%d bytes accounted, %d held", e.bytes, bytes)
			}
		}
	})
}

func TestAnEntryStaysSmall(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		every    time.Duration
		maxBytes int64 // after some windows
	}{
		"one message per minute":      {time.Minute, 4_000},
		"one message per ten minutes": {10 * time.Minute, 1_000},
		"one message per two windows": {2 * time.Hour, 300},
		"ten messages per second":     {100 * time.Millisecond, 13 * 36_000}, // 36,000 in the window
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := &entry{}
			e.reset(time.Hour)
			now := time.UnixMilli(1_700_000_000_000)
			end := now.Add(max(3*time.Hour, 10*tt.every))
			for offset := int64(0); now.Before(end); offset++ {
				h := segment.HashID(fmt.Sprint(offset))
				e.addHash(&h, offset, now)
				now = now.Add(tt.every)
			}
			t.Logf("%d bytes in %d slices", e.bytes, len(e.slices))
			if e.bytes > tt.maxBytes {
				t.Errorf("%d bytes, want at most %d", e.bytes, tt.maxBytes)
			}
		})
	}
}

func TestATableFindsTheEarliestOffsetRoundedDown(t *testing.T) {
	t.Parallel()
	fp := func(i uint32) uint64 { return uint64(i+1) * 0x9e3779b97f4b << 16 } // distinct
	for _, n := range []uint32{3, 500, 100_000} {
		var tb table
		for i := range 2 * n {
			tb.add(fp(i%n), i)
		}
		for i := range n {
			if off, ok := tb.find(fp(i)); !ok || off > i || i-off > 4*n/offsetMask {
				t.Fatalf("of %d: id %d is found at %d, %v", n, i, off, ok)
			}
			if _, ok := tb.find(fp(n + i)); ok {
				t.Fatalf("of %d: found id %d, which was never added", n, n+i)
			}
		}
	}
}

func BenchmarkEntryFind(b *testing.B) {
	e := &entry{}
	e.reset(time.Hour)
	now := time.UnixMilli(1_700_000_000_000)
	const n = 1 << 20
	for i := range int64(n) {
		h := segment.HashID(fmt.Sprint(i))
		e.addHash(&h, i, now.Add(time.Duration(i)*time.Hour/n))
	}
	b.Logf("%.1f bytes per id", float64(e.bytes)/n)
	hashes := make([]store.Hash, 4096)
	for i := range hashes {
		hashes[i] = segment.HashID(fmt.Sprint("new", i))
	}
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		e.find(&hashes[i&4095])
		i++
	}
}
