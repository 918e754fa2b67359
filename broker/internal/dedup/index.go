package dedup

import "encoding/binary"

// An entry of the deduplication index is an int64 with a fingerprint of 39 bits above a block number of 24. A block is 256
// offsets, and blocks count from the one in which the entry's run starts. Entries are stored, and queen.search_dedup_index
// reads them, so this format must never change.
const (
	// BlockOffsets is the number of offsets in a block.
	BlockOffsets = 256
	// BlockMask has the bits of an entry's block number.
	BlockMask = 1<<24 - 1
	// keyGroupBits makes about a second of UUIDs, or 1,024 Kafka records, share a fingerprint.
	keyGroupBits = 10
)

// IndexStep is the number of offsets after which a partition's new rows are indexed. Fewer are quick to read.
const IndexStep = 4096

func hashFingerprint(hash []byte) int64 { return int64(binary.BigEndian.Uint64(hash)>>1) &^ BlockMask }

func groupFingerprint(group Key) int64 { return int64((group+1)*0x9e3779b97f4a7c15>>1) &^ BlockMask }

// AppendFingerprints appends the fingerprints under which the index may have the id. Its key must not be Unknown.
func (id *ID) AppendFingerprints(dst []int64) []int64 {
	if id.Key != Unordered {
		dst = append(dst, groupFingerprint(id.Key>>keyGroupBits))
	}
	return append(dst, hashFingerprint(id.Hash[:]))
}

// AppendEntries appends the index entries of a row of hashes that starts at the offset base, for a run that starts at runBase.
//
// A row gets an entry for each hash, unless its ids are all ordered and have no more groups of keys than that. It then gets one
// for each group, in the block of its last offset: a search that reads any part of a row reads all of it.
func AppendEntries(dst []int64, runBase, base int64, hashes []byte, keys Ranges) []int64 {
	count, groups := int64(len(hashes)/16), int64(0)
	block := func(offset int64) int64 { return max(offset/BlockOffsets-runBase/BlockOffsets, 0) }
	for _, r := range keys {
		groups += int64(r.High>>keyGroupBits-r.Low>>keyGroupBits) + 1
	}
	if keys[0].Low == Unordered || groups > count {
		for i := range count {
			dst = append(dst, hashFingerprint(hashes[16*i:])|block(base+i))
		}
		return dst
	}
	for _, r := range keys {
		for group := r.Low >> keyGroupBits; group <= r.High>>keyGroupBits; group++ {
			if entry := groupFingerprint(group) | block(base+count-1); len(dst) == 0 || dst[len(dst)-1] != entry {
				dst = append(dst, entry)
			}
		}
	}
	return dst
}

// Offsets is the offsets from From to To, inclusive.
type Offsets struct{ From, To int64 }

// Lookup is a search of a partition's index, from the offset at which its Page would start.
type Lookup struct {
	Fingerprints []int64
	To           int64 // the last offset of interest

	// Set by the store.
	Indexed []Offsets           // the offsets that the index covers, in ascending order
	Found   map[int64][]Offsets // by fingerprint: where among those its ids may be
}

// Candidates returns the parts of within at which an id with these fingerprints may be stored, in no order. They may overlap.
// unindexed reports that the index does not cover all of within.
func (l *Lookup) Candidates(fingerprints []int64, within Offsets) (all []Offsets, unindexed bool) {
	add := func(from, to int64) {
		if from, to = max(from, within.From), min(to, within.To); from <= to {
			all = append(all, Offsets{from, to})
		}
	}
	next := int64(0)
	for _, run := range l.Indexed {
		add(next, run.From-1)
		next = run.To + 1
	}
	add(next, within.To)
	unindexed = all != nil
	for _, fingerprint := range fingerprints {
		for _, o := range l.Found[fingerprint] {
			add(o.From, o.To)
		}
	}
	return all, unindexed
}
