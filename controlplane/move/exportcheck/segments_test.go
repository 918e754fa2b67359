package exportcheck

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/protocol/movewire"
)

func chunkOf(end, rawBytes int64, blob []byte) *movewire.Chunk {
	c := &movewire.Chunk{Table: "log_segments", Encoding: movewire.EncodingCopy}
	for _, name := range segmentColumns {
		c.Columns = append(c.Columns, movewire.Column{Name: name})
	}
	number := func(n int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }
	row := movewire.AppendCopyRow([]byte(movewire.CopyHeader), [][]byte{number(10), number(end), number(rawBytes), blob})
	c.SetData(append(row, movewire.CopyTrailer...))
	return c
}

func TestASegmentMustMatchItsRow(t *testing.T) {
	t.Parallel()
	blob := segment.Encode(nil, []segment.Frame{{Payload: make([]byte, 5000)}, {Payload: make([]byte, seal.Overhead+7), Encrypted: true}})
	huge := bytes.Clone(blob)
	binary.LittleEndian.PutUint32(huge[lengthAt:], maxSegmentBytes+1)
	if err := Segments(chunkOf(11, 5007, blob)); err != nil {
		t.Error(err)
	}
	for want, c := range map[string]*movewire.Chunk{
		"raw_bytes is 5006":        chunkOf(11, 5006, blob),
		"2 messages for 3 offsets": chunkOf(12, 5007, blob),
		"corrupt segment":          chunkOf(11, 5007, blob[:len(blob)-1]),
		"larger than":              chunkOf(11, 5007, huge),
		"lacks the column":         {Table: "log_segments"},
	} {
		if err := Segments(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
