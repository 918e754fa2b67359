// Package dedup has what the deduplication cache and the store share: the order of generated transaction ids, paged
// reads of hashes and the format of their index. See docs/design/deduplication.md.
package dedup

import (
	"math"
	"strconv"
	"strings"

	"github.com/queengate/queengate/broker/segment"
)

// Key is the position of a transaction id in the order in which ids are generated. Equal ids have equal keys, so an id
// is not among ids that all have other keys.
type Key uint64

const (
	// Unordered is the key of every id that has no position.
	Unordered Key = 0
	// Unknown stands for the key of an id of which only the hash is known. All Ranges contain it.
	Unknown Key = math.MaxUint64

	firstKafkaKey Key = 1 << 62
	maxKey        Key = 1<<63 - 1
	sequenceBits      = 31
)

// KeyOf returns the milliseconds of an id that ends in a version 7 UUID, or the producer and sequence number of a Kafka
// record's id. Keys are stored, so its results must never change.
func KeyOf(id string) Key {
	if u := id[max(0, len(id)-36):]; len(u) == 36 && u[8] == '-' && u[13] == '-' && u[14] == '7' && u[18] == '-' {
		high, err1 := strconv.ParseUint(u[:8], 16, 32)
		low, err2 := strconv.ParseUint(u[9:13], 16, 16)
		if err1 == nil && err2 == nil {
			return Key(high<<16 | low)
		}
	}
	if !strings.HasPrefix(id, "k.") || strings.Count(id, ".") != 3 { // k.PRODUCER.EPOCH.SEQUENCE
		return Unordered
	}
	dot := strings.LastIndexByte(id, '.')
	sequence, err := strconv.ParseUint(id[dot+1:], 10, sequenceBits)
	if err != nil {
		return Unordered
	}
	producer := uint32(2166136261) // FNV-1a
	for i := range dot {
		producer = (producer ^ uint32(id[i])) * 16777619
	}
	return firstKafkaKey | Key(producer>>1)<<sequenceBits | Key(sequence)
}

// series is equal for keys that advance together: all times, or the sequence numbers of one Kafka producer.
func (k Key) series() Key {
	if k < firstKafkaKey {
		return min(k, 1)
	}
	return k >> sequenceBits
}

// ID is a transaction id as the cache looks it up.
type ID struct {
	Hash [16]byte
	Key  Key
	New  bool // segment.Frame.NewID
	// Reusable says that the push has dedupUntil. The database then reads only the backlog, so no search reads unindexed rows for it.
	Reusable bool
}

// IDOf returns the ID of a frame.
func IDOf(f *segment.Frame) ID {
	return ID{Hash: segment.HashID(f.TransactionID), Key: KeyOf(f.TransactionID), New: f.NewID}
}

// IDsOf returns the IDs of frames whose hashes, 16 bytes each, are known. If frames is nil, the keys are Unknown.
func IDsOf(frames []segment.Frame, hashes []byte) []ID {
	ids := make([]ID, len(hashes)/16)
	for i := range ids {
		ids[i] = ID{Hash: [16]byte(hashes[16*i:]), Key: Unknown}
		if frames != nil {
			ids[i].Key, ids[i].New = KeyOf(frames[i].TransactionID), frames[i].NewID
		}
	}
	return ids
}
