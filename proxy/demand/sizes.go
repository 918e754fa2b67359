package demand

import (
	"encoding/binary"
	"math/bits"
	"slices"
)

// binBits is the precision of a bin: sizes up to 64 are exact, larger ones share a bin with those within about 3 %.
const binBits = 6

// bin counts the requests of similar size. Its largest size decides exactly whether any of them exceeds a limit.
type bin struct {
	key            uint32 // sizeID<<16 | size class
	count, largest int64
	last           int64 // Unix seconds
}

func (b *bin) id() sizeID { return sizeID(b.key >> 16) }

// histograms holds the bins of all sizes, ordered by key.
type histograms []bin

func (h *histograms) add(id sizeID, size, count, at int64) {
	shift := max(0, bits.Len64(uint64(size-1))-binBits)
	key := uint32(id)<<16 | uint32(shift)<<binBits | uint32((size-1)>>shift)
	i, end := 0, len(*h)
	if end > 0 && (*h)[end-1].key < key {
		i = end // stored bins arrive in order
	}
	for i < end { // slices.BinarySearchFunc would cost a call per step, on every push
		if middle := (i + end) / 2; (*h)[middle].key < key {
			i = middle + 1
		} else {
			end = middle
		}
	}
	if i == len(*h) {
		*h = append(*h, bin{key: key})
	} else if (*h)[i].key != key {
		*h = slices.Insert(*h, i, bin{key: key})
	}
	b := &(*h)[i]
	b.count, b.largest, b.last = b.count+count, max(b.largest, size), max(b.last, at)
}

// encode writes four uvarints per bin: id, largest size, count, and the last second within the hour.
func (h histograms) encode() (data []byte) {
	for _, b := range h {
		for _, v := range [...]int64{int64(b.id()), b.largest, b.count, b.last % hourSeconds} {
			data = binary.AppendUvarint(data, uint64(v))
		}
	}
	return data
}

// merge adds the output of encode.
func (h *histograms) merge(data []byte, hour int64) error {
	for len(data) > 0 {
		var fields [4]int64
		for i := range fields {
			v, n := binary.Uvarint(data)
			if n <= 0 {
				return errCorrupt
			}
			fields[i], data = int64(v), data[n:]
		}
		h.add(sizeID(fields[0]), fields[1], fields[2], hour*hourSeconds+fields[3])
	}
	return nil
}
