package segment_test

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/queengate/queengate/broker/segment"
)

func bodyLength(blob []byte) int { return int(binary.LittleEndian.Uint32(blob[8:])) }

func TestASplitBlobHasTheSameFramesInFullSegments(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		want := rapid.SliceOfN(genFrame(), 1, 12).Draw(t, "frames")
		for i := range want {
			padding := rapid.SampledFrom([]int{0, 9_000, 50_000, segment.SplitBytes - 200, segment.SplitBytes}).Draw(t, "padding")
			want[i].Payload = append(want[i].Payload, make([]byte, padding)...)
		}
		blob := segment.EncodeSplit([]byte("prefix"), want)[len("prefix"):]
		if whole := segment.Encode(nil, want); bodyLength(whole) <= segment.SplitBytes && !bytes.Equal(blob, whole) {
			t.Fatal("frames that fit one segment were encoded differently")
		}

		var got []segment.Frame
		for count, part := range segment.Segments(blob, len(want)) {
			r, err := segment.Open(part)
			if err != nil || r.Len() != count {
				t.Fatalf("a segment of %d frames: %v", count, err)
			}
			if count > 1 && bodyLength(part) > segment.SplitBytes {
				t.Fatalf("%d frames have %d bytes", count, bodyLength(part))
			}
			first := len(got)
			got = append(got, frames(r)...)
			if len(got) < len(want) && bodyLength(segment.Encode(nil, want[first:len(got)+1])) <= segment.SplitBytes {
				t.Fatalf("the segment at frame %d has room for the next frame", first)
			}
		}
		if d := cmp.Diff(want, got, cmp.Comparer(bytes.Equal)); d != "" {
			t.Fatalf("frames differ (-want +got):\n%.2000s", d)
		}
	})
}
