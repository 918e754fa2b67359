package dedup

import (
	"encoding/binary"
	"slices"
	"sort"

	"github.com/queengate/queengate/broker/segment"
)

// Range is the keys from Low to High, inclusive.
type Range struct{ Low, High Key }

// Ranges is a superset of the keys of some ids, as ascending, disjoint ranges. It stays small by closing its narrowest
// gaps, so an id from a wrong clock gets a range of its own and does not cover the time in between.
type Ranges []Range

const (
	// MaxRanges limits the length of Ranges. Beyond it, they contain all Kafka keys.
	MaxRanges    = 1024
	maxPerSeries = 7
	// Gaps up to minGap, in milliseconds or sequence numbers, are always closed.
	minGap = 1000
)

// Overlaps reports whether r has a key from low to high.
func (r Ranges) Overlaps(low, high Key) bool {
	if high == Unknown {
		return true
	}
	i := sort.Search(len(r), func(i int) bool { return r[i].High >= low })
	return i < len(r) && r[i].Low <= high
}

// Add returns r with the keys from low to high. Like append, it may modify r.
func (r Ranges) Add(low, high Key) Ranges {
	from := sort.Search(len(r), func(i int) bool { return r[i].High+minGap >= low })
	to := from
	for ; to < len(r) && r[to].Low <= high+minGap; to++ {
		low, high = min(low, r[to].Low), max(high, r[to].High)
	}
	if to == from+1 {
		r[from] = Range{low, high}
		return r
	}
	r = slices.Replace(r, from, to, Range{low, high}).limitSeries(from)
	if len(r) > MaxRanges {
		return r.Add(firstKafkaKey, maxKey)
	}
	return r
}

// limitSeries closes the narrowest gap in the series of r[at], if that has too many ranges.
func (r Ranges) limitSeries(at int) Ranges {
	series, first := r[at].Low.series(), at
	for first > 0 && r[first-1].Low.series() == series {
		first--
	}
	last := first + maxPerSeries
	if last >= len(r) || r[last].Low.series() != series {
		return r
	}
	best := first
	for i := first + 1; i < last; i++ {
		if r[i+1].Low-r[i].High < r[best+1].Low-r[best].High {
			best = i
		}
	}
	r[best].High = r[best+1].High
	return slices.Delete(r, best+1, best+2)
}

// Union returns r with the keys of other. It may modify r.
func (r Ranges) Union(other Ranges) Ranges {
	for _, o := range other {
		r = r.Add(o.Low, o.High)
	}
	return r
}

// Append appends the stored form of r: each bound as a varint of its distance from the one before. A last distance of
// zero is left out, so that one UUID takes six bytes. The first byte is zero only if r contains Unordered.
func (r Ranges) Append(dst []byte) []byte {
	var previous Key
	for i, x := range r {
		dst = binary.AppendUvarint(dst, uint64(x.Low-previous))
		if previous = x.High; x.High > x.Low || i < len(r)-1 {
			dst = binary.AppendUvarint(dst, uint64(x.High-x.Low))
		}
	}
	return dst
}

// Encode returns the stored form of the ranges of the frames' ids.
func Encode(frames []segment.Frame) []byte {
	var r Ranges
	for i := range frames {
		key := KeyOf(frames[i].TransactionID)
		r = r.Add(key, key)
	}
	return r.Append(nil)
}

// Decode reverses Append, and reuses the memory of buffer. If stored is empty or malformed, the result has all keys.
func Decode(buffer Ranges, stored []byte) Ranges {
	r := buffer[:0]
	var bound Key
	for i := 0; i == 0 || len(stored) > 0; i++ {
		distance, n := binary.Uvarint(stored)
		if n <= 0 || Key(distance) > maxKey-bound || i == 2*MaxRanges {
			return append(r[:0], Range{Unordered, maxKey})
		}
		bound, stored = bound+Key(distance), stored[n:]
		if i%2 == 0 {
			r = append(r, Range{Low: bound})
		}
		r[len(r)-1].High = bound
	}
	return r
}
