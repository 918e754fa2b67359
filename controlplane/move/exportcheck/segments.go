// Package exportcheck checks the messages in an export file, which the database cannot decode. The cell checks all other
// values: migrations/broker/routines/transfer_import.sql.
package exportcheck

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/protocol/movewire"
)

const (
	// maxSegmentBytes bounds a decompressed segment, which a broker holds in memory to read any of its messages.
	maxSegmentBytes = 256 << 20
	// lengthAt is where a segment's header states that size.
	lengthAt = 8
)

var segmentColumns = []string{"base_offset", "end_offset", "raw_bytes", "blob"}

// Segments fails if a chunk of log_segments has a segment that is corrupt or differs from what its row says. It accepts the
// chunks of other tables.
func Segments(c *movewire.Chunk) (err error) {
	if c.Table != "log_segments" {
		return nil
	}
	var at [4]int
	for i, name := range segmentColumns {
		if at[i] = slices.IndexFunc(c.Columns, func(c movewire.Column) bool { return c.Name == name }); at[i] < 0 {
			return fmt.Errorf("table log_segments lacks the column %s", name)
		}
	}
	wellFormed := c.Encoding == movewire.EncodingCopy && movewire.EachCopyRow(c.Data, len(c.Columns), func(row [][]byte) {
		if err == nil {
			err = checkSegment(row[at[0]], row[at[1]], row[at[2]], row[at[3]])
		}
	})
	if !wellFormed {
		err = errors.New("the rows are malformed")
	}
	if err != nil {
		return fmt.Errorf("it has an invalid row in table log_segments: %w", err)
	}
	return nil
}

func checkSegment(base, end, rawBytes, blob []byte) error {
	if len(base) != 8 || len(end) != 8 || len(rawBytes) != 8 {
		return errors.New("an offset or raw_bytes is not a bigint")
	}
	if len(blob) >= lengthAt+4 && binary.LittleEndian.Uint32(blob[lengthAt:]) > maxSegmentBytes {
		return fmt.Errorf("the segment is larger than %d bytes", maxSegmentBytes)
	}
	r, err := segment.Open(blob)
	if err != nil {
		return err
	}
	if offsets := bigint(end) - bigint(base) + 1; offsets != int64(r.Len()) {
		return fmt.Errorf("the segment has %d messages for %d offsets", r.Len(), offsets)
	}
	// Whether long transaction ids count too depends on the release that stored the segment.
	var payloads int64
	for i := range r.Len() {
		f := r.Frame(i)
		if payloads += int64(len(f.Payload)); f.Encrypted {
			payloads -= int64(min(seal.Overhead, len(f.Payload)))
		}
	}
	if bigint(rawBytes) < payloads {
		return fmt.Errorf("raw_bytes is %d, but the payloads have %d bytes", bigint(rawBytes), payloads)
	}
	return nil
}

func bigint(value []byte) int64 { return int64(binary.BigEndian.Uint64(value)) }
