package spooling

import (
	"encoding/binary"
	"errors"
	"math"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/hint"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/store"
)

// Record is one spooled message.
type Record struct {
	Accepted      time.Time // when the push was accepted; stored in milliseconds
	Unsure        bool      // an attempt to store it had an unknown outcome
	Sealed        bool      // the payload is encrypted for the spool
	Tenant        uuid.UUID
	Pair          store.Pair
	Ceiling       int64  // retention in seconds for a queue that has none; 0: unlimited
	KeepCompleted int32  // completed retention in seconds for a new queue; 0: none
	TransactionID string // as reported to the client
	ProducerSub   string
	Payload       []byte
}

const (
	recordVersion = 1

	flagUnsure  = 1 << 0
	flagSealed  = 1 << 1
	flagCeiling = 1 << 2 // a ceiling follows the time
	flagKeep    = 1 << 3 // KeepCompleted follows them

	knownFlags = flagUnsure | flagSealed | flagCeiling | flagKeep
)

var errBadRecord = errors.New("a record of the spool cannot be read")

// Encode appends the record to dst: version, flags, time and optional retentions as varints, tenant, four length-prefixed
// strings, and the payload.
func (r *Record) Encode(dst []byte) []byte {
	var flags byte
	if r.Unsure {
		flags |= flagUnsure
	}
	if r.Sealed {
		flags |= flagSealed
	}
	if r.Ceiling > 0 {
		flags |= flagCeiling
	}
	if r.KeepCompleted > 0 {
		flags |= flagKeep
	}
	dst = append(dst, recordVersion, flags)
	dst = binary.AppendVarint(dst, r.Accepted.UnixMilli())
	if r.Ceiling > 0 {
		dst = binary.AppendVarint(dst, r.Ceiling)
	}
	if r.KeepCompleted > 0 {
		dst = binary.AppendVarint(dst, int64(r.KeepCompleted))
	}
	dst = append(dst, r.Tenant[:]...)
	dst = hint.AppendText(dst, r.Pair.Queue)
	dst = hint.AppendText(dst, r.Pair.Partition)
	dst = hint.AppendText(dst, r.TransactionID)
	dst = hint.AppendText(dst, r.ProducerSub)
	return append(dst, r.Payload...)
}

// DecodeRecord reads what Encode wrote. The payload aliases data.
func DecodeRecord(data []byte) (rec Record, err error) {
	if len(data) < 2 || data[0] != recordVersion || data[1]&^knownFlags != 0 {
		return rec, errBadRecord
	}
	rec.Unsure, rec.Sealed = data[1]&flagUnsure != 0, data[1]&flagSealed != 0
	r := hint.FieldReader{Rest: data[2:]}
	rec.Accepted = time.UnixMilli(r.Number())
	if data[1]&flagCeiling != 0 {
		if rec.Ceiling = r.Number(); rec.Ceiling <= 0 {
			return Record{}, errBadRecord
		}
	}
	if data[1]&flagKeep != 0 {
		seconds := r.Number()
		if seconds <= 0 || seconds > math.MaxInt32 {
			return Record{}, errBadRecord
		}
		rec.KeepCompleted = int32(seconds)
	}
	rec.Tenant = r.Tenant()
	rec.Pair.Queue, rec.Pair.Partition = r.Text(), r.Text()
	rec.TransactionID, rec.ProducerSub = r.Text(), r.Text()
	rec.Payload = r.Rest
	if r.Bad {
		return Record{}, errBadRecord
	}
	return rec, nil
}

// samePush reports whether two adjacent records may be items of one push to one partition. Records do not name their
// request, so pushes that were accepted in the same millisecond count as one.
func samePush(previous, next []byte) bool {
	a, errA := DecodeRecord(previous)
	b, errB := DecodeRecord(next)
	return errA == nil && errB == nil && a.Accepted.Equal(b.Accepted) && a.Tenant == b.Tenant && a.Pair == b.Pair
}

// Encrypt encrypts a record's payload if the broker has an active key. It does so for every queue, because a queue's
// options cannot be read during an outage.
func (s *Spool) Encrypt(r *Record) error {
	if !s.deps.Keys.Seals() {
		return nil
	}
	at := r.place()
	sealed, err := s.deps.Keys.Seal(nil, &at, r.TransactionID, r.Payload)
	if err != nil {
		return store.KeyError(err)
	}
	r.Payload, r.Sealed = sealed, true
	return nil
}

// decrypt reverses Encrypt.
func (s *Spool) decrypt(r *Record) error {
	if !r.Sealed {
		return nil
	}
	at := r.place()
	payload, err := s.deps.Payloads.Decrypt(&at, r.TransactionID, r.Payload)
	if err == nil {
		r.Payload, r.Sealed = payload, false
	}
	return err
}

// place binds an encrypted payload to its partition by name, because the id may be unknown. This cannot collide with a
// stored message: no partition has id 0, and no name contains the separator.
func (r *Record) place() seal.Place {
	return seal.Place{Tenant: r.Tenant, Queue: r.Pair.Queue + "\x1f" + r.Pair.Partition}
}
