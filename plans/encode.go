package plans

import (
	"bytes"
	"encoding/binary"
	"encoding/gob"
	"runtime/debug"
	"slices"
)

// largeDocument is the size from which garbage is released first. Such a buffer fits no gap in the heap, so it would add to the
// peak of the load before it, and then cause a collection anyway.
const largeDocument = 32 << 20

// appendGob appends the document in gob's format, and leaves room for spare more bytes. It allocates the result once. A gob.Encoder
// would allocate six times as much, in a buffer that it keeps growing, so it encodes only the types and the other fields.
func (d document) appendGob(to []byte, spare int) ([]byte, error) {
	rows := d.Rows
	d.Rows = rawRows{}
	var stream bytes.Buffer
	encoder := gob.NewEncoder(&stream)
	if err := encoder.Encode(d); err != nil {
		return nil, err
	}
	typesAndValue := bytes.Clone(stream.Next(stream.Len()))
	if err := encoder.Encode(d); err != nil { // types are sent only once
		return nil, err
	}
	value := stream.Bytes()
	to = append(to, bytes.TrimSuffix(typesAndValue, value)...)

	// The value begins with its length. It ends with two zeros: the size of Rows, which is the last field, and the end of the struct.
	lengthBytes := 1 + max(0, -int(int8(value[0])))
	parts := [][]byte{value[lengthBytes : len(value)-2], gobUint(len(rows))}
	for sql, table := range rows {
		parts = append(parts, gobUint(len(sql)), []byte(sql), gobUint(len(table)))
		for name, shard := range table {
			parts = append(parts, gobUint(len(name)), []byte(name), gobUint(len(shard)), shard)
		}
	}
	parts = append(parts, gobUint(0))
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	if size > largeDocument {
		debug.FreeOSMemory()
	}
	to = slices.Grow(append(to, gobUint(size)...), size+spare)
	for _, part := range parts {
		to = append(to, part...)
	}
	return to, nil
}

// gobUint encodes a number below 128 as one byte, and another as its negated byte count and its big-endian bytes.
func gobUint(n int) []byte {
	if n < 128 {
		return []byte{byte(n)}
	}
	digits := bytes.TrimLeft(binary.BigEndian.AppendUint64(nil, uint64(n)), "\x00")
	return append([]byte{byte(-len(digits))}, digits...)
}
