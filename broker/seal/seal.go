package seal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync"

	"github.com/google/uuid"
	"golang.org/x/crypto/chacha20poly1305"

	"github.com/queengate/queengate/internal/poison"
)

const (
	version = 1

	headLen = 1 + keyIDLen
	openLen = headLen + chacha20poly1305.NonceSizeX // what stands before the ciphertext

	// Overhead is how many bytes longer an envelope is than its payload.
	Overhead = openLen + chacha20poly1305.Overhead

	domain = "queengate payload"

	// partitionMask keeps the bits of a partition's id that stay the same when its tenant moves to another cell.
	partitionMask = 1<<34 - 1
	// searchedBlocks bounds the work that Open spends on a corrupt envelope in a renumbered partition.
	searchedBlocks = 64
)

// What errors.Is finds in an error of Seal or Open.
var (
	ErrNoKey  = errors.New("no key to encrypt with")              // Seal: the ring has no active key
	ErrKey    = errors.New("the payload's key is not configured") // Open: another broker may have it
	ErrBroken = errors.New("the encrypted payload is corrupt")    // Open: changed, moved, or no envelope at all
)

// Place is where a message stands for good. An envelope opens only in the place it was sealed for.
type Place struct {
	Tenant    uuid.UUID
	Queue     string // at most 65,535 bytes
	Partition int64  // surrogate: never used again after the partition is gone. Only its low 34 bits are bound
}

// Is reports whether b is an envelope and not a payload as it was sent, which is a JSON text.
func Is(b []byte) bool { return len(b) >= Overhead && b[0] == version }

// KeyOf returns the id of the key an envelope was sealed with; ok is false when b is none.
func KeyOf(b []byte) (id KeyID, ok bool) {
	if !Is(b) {
		return KeyID{}, false
	}
	return KeyID(b[1:headLen]), true
}

// Seal appends the envelope of payload to dst, len(payload)+Overhead bytes. The payload must not overlap what dst grows
// into. The only error is ErrNoKey.
func (r *Ring) Seal(dst []byte, at *Place, transactionID string, payload []byte) ([]byte, error) {
	if !r.Seals() {
		return dst, ErrNoKey
	}
	start := len(dst)
	dst = append(dst, version)
	dst = append(dst, r.active.id[:]...)
	dst = append(dst, make([]byte, chacha20poly1305.NonceSizeX)...)
	nonce := dst[start+headLen:]
	if _, err := rand.Read(nonce); err != nil {
		panic(err) // crypto/rand ends the process rather than fail
	}
	bound := bounds.Get().(*[]byte)
	defer releaseBound(bound)
	*bound = at.bind((*bound)[:0], dst[start:start+headLen], transactionID, 0)
	return r.active.aead.Seal(dst, nonce, payload, *bound), nil
}

// Open appends the payload of an envelope to dst. Errors are those named ErrKey and ErrBroken; they say nothing of the
// content, and dst is as it was.
func (r *Ring) Open(dst []byte, at *Place, transactionID string, envelope []byte) ([]byte, error) {
	out, err := r.open(dst, at, transactionID, envelope)
	if r != nil && r.opened != nil {
		id, _ := KeyOf(envelope)
		r.opened(id, err)
	}
	return out, err
}

func (r *Ring) open(dst []byte, at *Place, transactionID string, envelope []byte) ([]byte, error) {
	id, ok := KeyOf(envelope)
	if !ok {
		return dst, fmt.Errorf("%w: its form is unknown", ErrBroken)
	}
	var k *Key
	if r != nil {
		k = r.keys[id]
	}
	if k == nil {
		return dst, fmt.Errorf("%w: %s", ErrKey, id)
	}
	bound := bounds.Get().(*[]byte)
	defer releaseBound(bound)
	open := func(block int64) ([]byte, error) {
		*bound = at.bind((*bound)[:0], envelope[:headLen], transactionID, block)
		return k.aead.Open(dst, envelope[headLen:openLen], envelope[openLen:], *bound)
	}
	out, err := open(0)
	// Brokers of 528cc83 bind the whole id, with the block that the partition was in then: this one, or any before a later move.
	if block := at.Partition >> 34; err != nil && block > 0 {
		out, err = open(block)
		for block = 1; err != nil && block <= searchedBlocks; block++ {
			out, err = open(block)
		}
	}
	if err != nil {
		return dst, ErrBroken
	}
	return out, nil
}

// bounds holds associated data for the length of a call: it goes through an interface, so it cannot live on the stack.
var bounds = sync.Pool{New: func() any { return new(make([]byte, 0, 256)) }}

func releaseBound(bound *[]byte) {
	poison.Bytes(*bound)
	bounds.Put(bound)
}

// bind appends the associated data. The name of the queue is the only part of unknown length before the last, so no two
// places and ids give the same bytes. block replaces the high bits of the partition's id.
func (at *Place) bind(dst, head []byte, transactionID string, block int64) []byte {
	if len(at.Queue) > math.MaxUint16 {
		panic("seal: the name of a queue is longer than 65535 bytes")
	}
	dst = append(dst, domain...)
	dst = append(dst, head...)
	dst = append(dst, at.Tenant[:]...)
	dst = binary.BigEndian.AppendUint64(dst, uint64(block<<34|at.Partition&partitionMask))
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(at.Queue)))
	dst = append(dst, at.Queue...)
	return append(dst, transactionID...)
}
