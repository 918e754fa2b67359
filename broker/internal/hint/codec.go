package hint

import (
	"encoding/binary"
	"errors"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/mesh"
)

// Frame kinds. A frame holds any number of entries, which the receiver handles like local events.
const (
	KindPushed   = mesh.FirstKind     // partitions with new messages
	KindReleased = mesh.FirstKind + 1 // partitions whose lease an ack or a nack has ended
	KindCreated  = mesh.FirstKind + 2 // new partitions
	KindChanged  = mesh.FirstKind + 3 // no entries: read the change feed now
)

// Pushed is an entry of KindPushed.
type Pushed struct {
	Tenant    uuid.UUID
	Queue     string
	Partition int64
	Last      int64 // offset of the newest message
	Count     int64 // number of new messages
}

// Released is an entry of KindReleased.
type Released struct {
	Tenant          uuid.UUID
	Queue, Group    string
	Partition       int64
	Committed, Last int64
}

// Created is an entry of KindCreated.
type Created struct {
	Tenant      uuid.UUID
	Queue, Name string
	Partition   int64
}

var errHint = errors.New("malformed hint")

func (m *Pushed) append(dst []byte) []byte {
	dst = append(dst, m.Tenant[:]...)
	dst = AppendText(dst, m.Queue)
	dst = binary.AppendVarint(dst, m.Partition)
	dst = binary.AppendVarint(dst, m.Last)
	return binary.AppendVarint(dst, m.Count)
}

func (f *Released) append(dst []byte) []byte {
	dst = append(dst, f.Tenant[:]...)
	dst = AppendText(dst, f.Queue)
	dst = AppendText(dst, f.Group)
	dst = binary.AppendVarint(dst, f.Partition)
	dst = binary.AppendVarint(dst, f.Committed)
	return binary.AppendVarint(dst, f.Last)
}

func (n *Created) append(dst []byte) []byte {
	dst = append(dst, n.Tenant[:]...)
	dst = AppendText(dst, n.Queue)
	dst = AppendText(dst, n.Name)
	return binary.AppendVarint(dst, n.Partition)
}

// AppendText appends s with a length prefix. Spool records use this encoding too, so it must not change.
func AppendText(dst []byte, s string) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(s))), s...)
}

// FieldReader decodes fields from Rest. After a truncated field, Bad is set and all reads return zero values.
type FieldReader struct {
	Rest []byte
	Bad  bool
}

func (r *FieldReader) take(n uint64) []byte {
	if r.Bad || n > uint64(len(r.Rest)) {
		r.Bad, r.Rest = true, nil
		return nil
	}
	p := r.Rest[:n]
	r.Rest = r.Rest[n:]
	return p
}

// Tenant reads a UUID.
func (r *FieldReader) Tenant() (id uuid.UUID) {
	copy(id[:], r.take(uint64(len(id))))
	return id
}

// Text reads a string written by AppendText.
func (r *FieldReader) Text() string {
	n, size := binary.Uvarint(r.Rest)
	if size <= 0 {
		r.Bad, r.Rest = true, nil
		return ""
	}
	r.Rest = r.Rest[size:]
	return string(r.take(n))
}

// Number reads a varint.
func (r *FieldReader) Number() int64 {
	n, size := binary.Varint(r.Rest)
	if size <= 0 {
		r.Bad, r.Rest = true, nil
		return 0
	}
	r.Rest = r.Rest[size:]
	return n
}

// Pushed reads an entry of KindPushed.
func (r *FieldReader) Pushed() Pushed {
	return Pushed{Tenant: r.Tenant(), Queue: r.Text(), Partition: r.Number(), Last: r.Number(), Count: r.Number()}
}

// Released reads an entry of KindReleased.
func (r *FieldReader) Released() Released {
	return Released{Tenant: r.Tenant(), Queue: r.Text(), Group: r.Text(), Partition: r.Number(), Committed: r.Number(), Last: r.Number()}
}

// Created reads an entry of KindCreated.
func (r *FieldReader) Created() Created {
	return Created{Tenant: r.Tenant(), Queue: r.Text(), Name: r.Text(), Partition: r.Number()}
}

// Read calls each for the entries of a payload, up to the first that cannot be read.
func Read[T any](payload []byte, read func(*FieldReader) T, each func(T)) error {
	r := FieldReader{Rest: payload}
	for len(r.Rest) > 0 {
		entry := read(&r)
		if r.Bad {
			return errHint
		}
		each(entry)
	}
	return nil
}
