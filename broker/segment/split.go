package segment

import (
	"bytes"
	"encoding/binary"
	"iter"
)

// SplitBytes limits the uncompressed body of a new segment, unless it has only one frame. To deliver one message, a broker
// decompresses and caches its whole segment.
const SplitBytes = 128 << 10

const (
	splitMagic       = "QSPL"
	splitHeaderLen   = 8
	splitEntryLen    = 12
	splitEntryBlobAt = 8
)

// position is a place between two frames of a Builder, with the totals of the frames before it.
type position struct {
	frames int
	bytes  int // in Builder.frames
	stored int // sum of Frame.StoredBytes
	sealed int // bytes of encrypted payloads
}

// splitBeforeLast starts a new segment at the frame that was just added after previous, if the current one has no room for it.
func (b *Builder) splitBeforeLast(previous position) {
	var start position
	if len(b.splits) > 0 {
		start = b.splits[len(b.splits)-1]
	}
	size := b.end.bytes - start.bytes + tableEntry*(b.end.frames-start.frames)
	if size > SplitBytes && previous.frames > start.frames {
		b.splits = append(b.splits, previous)
	}
}

// AppendSplit is Append for new messages. If they exceed SplitBytes, it appends a split blob, which the database stores as
// several segments.
func (b *Builder) AppendSplit(dst []byte) []byte {
	if len(b.splits) == 0 {
		return b.Append(dst)
	}
	dst = append(dst, splitMagic...)
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(b.splits)+1))
	var from position
	for _, to := range b.splits {
		dst = b.appendEntry(dst, from, to)
		from = to
	}
	return b.appendEntry(dst, from, b.end)
}

func (b *Builder) appendEntry(dst []byte, from, to position) []byte {
	entry := len(dst)
	dst = binary.BigEndian.AppendUint32(dst, uint32(to.frames-from.frames))
	dst = binary.BigEndian.AppendUint32(dst, uint32(to.stored-from.stored))
	dst = binary.BigEndian.AppendUint32(dst, 0)
	dst = b.appendSegment(dst, from, to)
	binary.BigEndian.PutUint32(dst[entry+splitEntryBlobAt:], uint32(len(dst)-entry-splitEntryLen))
	return dst
}

// EncodeSplit is Encode for new messages: see Builder.AppendSplit.
func EncodeSplit(dst []byte, frames []Frame) []byte {
	return encode(dst, frames, (*Builder).AppendSplit)
}

// Segments yields the number of frames and the bytes of each segment in a result of AppendSplit, which has count frames in all.
func Segments(blob []byte, count int) iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		if !bytes.HasPrefix(blob, []byte(splitMagic)) {
			yield(count, blob)
			return
		}
		for rest := blob[splitHeaderLen:]; len(rest) > 0; {
			frames := int(binary.BigEndian.Uint32(rest))
			end := splitEntryLen + int(binary.BigEndian.Uint32(rest[splitEntryBlobAt:]))
			if !yield(frames, rest[splitEntryLen:end]) {
				return
			}
			rest = rest[end:]
		}
	}
}
