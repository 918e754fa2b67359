package movewire

import (
	"bytes"
	"encoding/binary"
)

// The start and end of PostgreSQL's binary COPY format, without flags or extensions.
const (
	CopyHeader  = "PGCOPY\n\xff\r\n\x00" + "\x00\x00\x00\x00" + "\x00\x00\x00\x00"
	CopyTrailer = "\xff\xff"
)

// AppendCopyRow appends a row in binary COPY format. A nil value is NULL.
func AppendCopyRow(dst []byte, values [][]byte) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(values)))
	for _, v := range values {
		size := int32(len(v))
		if v == nil {
			size = -1
		}
		dst = append(binary.BigEndian.AppendUint32(dst, uint32(size)), v...)
	}
	return dst
}

// EachCopyRow calls each with the values of every row in binary COPY data, which alias data; NULL is nil. It reports whether
// data is well formed.
func EachCopyRow(data []byte, columns int, each func(row [][]byte)) bool {
	data, ok := bytes.CutPrefix(data, []byte(CopyHeader))
	row := make([][]byte, columns)
	for ok && string(data) != CopyTrailer {
		if len(data) < 2 || int(int16(binary.BigEndian.Uint16(data))) != columns {
			return false
		}
		data = data[2:]
		for i := range row {
			if len(data) < 4 {
				return false
			}
			size := int(int32(binary.BigEndian.Uint32(data)))
			switch data = data[4:]; {
			case size == -1:
				row[i] = nil
			case size < 0 || size > len(data):
				return false
			default:
				row[i], data = data[:size], data[size:]
			}
		}
		each(row)
	}
	return ok
}
