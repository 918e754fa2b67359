package clone

import (
	"encoding/binary"
	"slices"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/protocol/movewire"
)

// maxDecodedBytes bounds the decompressed segments that wait for their new envelopes.
const maxDecodedBytes = 16 << 20

// row is a row in binary COPY format. A missing or malformed value reads as zero; the cell refuses it later.
type row struct {
	chunk  *movewire.Chunk
	values [][]byte
}

func (r row) bytes(name string) []byte {
	if i := columnIndex(r.chunk, name); i >= 0 {
		return r.values[i]
	}
	return nil
}

func (r row) uuid(name string) uuid.UUID {
	id, _ := uuid.FromBytes(r.bytes(name))
	return id
}

func (r row) partition() int64 {
	if value := r.bytes("partition_id"); len(value) == 8 {
		return int64(binary.BigEndian.Uint64(value))
	}
	return 0
}

// reencryptRows replaces the envelopes in rows that still have the original's UUIDs.
func (r *Rewriter) reencryptRows(rows []row, reencrypt func([]movewire.Envelope) error) error {
	var envelopes []movewire.Envelope
	add := func(queue string, partition int64, id, newID, data []byte) {
		if queue != "" && seal.Is(data) { // a partition that was deleted during the export has no queue
			envelopes = append(envelopes, movewire.Envelope{Queue: queue, Partition: partition, ID: id, NewID: newID, Data: data})
		}
	}
	decoded, decodedBytes := map[int][]segment.Frame{}, 0 // by row
	for i, row := range rows {
		switch partition := row.partition(); row.chunk.Table {
		case "timers":
			add(string(row.bytes("queue")), partition, row.bytes("txn"), nil, row.bytes("payload"))
		case "log_dlq":
			add(string(row.bytes("queue")), partition, row.bytes("transaction_id"), nil, row.bytes("payload"))
		case "kv":
			if value := row.bytes("value"); seal.Is(value) {
				name := string(row.bytes("namespace")) + "/" + string(row.bytes("key"))
				envelopes = append(envelopes, movewire.Envelope{ID: []byte(seal.KVID(name)), Data: value})
			}
		case "stream_state":
			partition = r.byUID[row.uuid("partition_uid")]
			query, key := row.uuid("query_id"), row.bytes("key")
			add(r.queues[r.partitions[partition]], partition, stateID(query, key), stateID(r.replace(query), key), row.bytes("value"))
		case "log_segments":
			frames, err := encryptedSegment(row.bytes("blob"))
			if err != nil {
				return err
			}
			for _, f := range frames {
				decoded[i] = frames
				decodedBytes += len(f.Payload) + len(f.TransactionID) + len(f.TraceID) + len(f.ProducerSub)
				if f.Encrypted {
					add(r.queues[r.partitions[partition]], partition, []byte(f.TransactionID), nil, f.Payload)
				}
			}
		}
		if decodedBytes < maxDecodedBytes && i < len(rows)-1 {
			continue
		}
		if err := reencrypt(envelopes); err != nil {
			return err
		}
		for k, frames := range decoded {
			rows[k].values[columnIndex(row.chunk, "blob")] = segment.Encode(nil, frames)
		}
		clear(decoded)
		envelopes, decodedBytes = nil, 0
	}
	return nil
}

// encryptedSegment returns all frames of a segment, or none if no frame is encrypted.
func encryptedSegment(blob []byte) ([]segment.Frame, error) {
	reader, err := segment.Open(blob)
	if err != nil {
		return nil, err
	}
	frames := make([]segment.Frame, reader.Len())
	for i := range frames {
		frames[i] = reader.Frame(i)
	}
	if !slices.ContainsFunc(frames, func(f segment.Frame) bool { return f.Encrypted }) {
		return nil, nil
	}
	return frames, nil
}

// stateID is what the envelope of a stream's state is bound to: sealID in broker/internal/streams.
func stateID(query uuid.UUID, key []byte) []byte { return slices.Concat([]byte{0}, query[:], key) }
