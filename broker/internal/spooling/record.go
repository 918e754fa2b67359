package spooling

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/hint"
	"github.com/queengate/queengate/broker/internal/payload"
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
	TransactionID string // as reported to the client
	ProducerSub   string
	Payload       []byte
}

const (
	spoolVersion = 1

	spoolUnsure  = 1 << 0
	spoolSealed  = 1 << 1
	spoolCeiling = 1 << 2 // a ceiling follows the time

	spoolFlags = spoolUnsure | spoolSealed | spoolCeiling
)

var errSpoolRecord = errors.New("a record of the spool cannot be read")

// Encode appends the record: version, flags, numbers as varints, texts behind their length, the payload to the end.
func (r *Record) Encode(dst []byte) []byte {
	var flags byte
	if r.Unsure {
		flags |= spoolUnsure
	}
	if r.Sealed {
		flags |= spoolSealed
	}
	if r.Ceiling > 0 {
		flags |= spoolCeiling
	}
	dst = append(dst, spoolVersion, flags)
	dst = binary.AppendVarint(dst, r.Accepted.UnixMilli())
	if r.Ceiling > 0 {
		dst = binary.AppendVarint(dst, r.Ceiling)
	}
	dst = append(dst, r.Tenant[:]...)
	dst = hint.AppendText(dst, r.Pair.Queue)
	dst = hint.AppendText(dst, r.Pair.Partition)
	dst = hint.AppendText(dst, r.TransactionID)
	dst = hint.AppendText(dst, r.ProducerSub)
	return append(dst, r.Payload...)
}

// DecodeRecord reads what append wrote. The payload aliases data.
func DecodeRecord(data []byte) (rec Record, err error) {
	if len(data) < 2 || data[0] != spoolVersion || data[1]&^spoolFlags != 0 {
		return rec, errSpoolRecord
	}
	rec.Unsure, rec.Sealed = data[1]&spoolUnsure != 0, data[1]&spoolSealed != 0
	r := hint.FieldReader{Rest: data[2:]}
	rec.Accepted = time.UnixMilli(r.Number())
	if data[1]&spoolCeiling != 0 {
		if rec.Ceiling = r.Number(); rec.Ceiling <= 0 {
			return Record{}, errSpoolRecord
		}
	}
	rec.Tenant = r.Tenant()
	rec.Pair.Queue, rec.Pair.Partition = r.Text(), r.Text()
	rec.TransactionID, rec.ProducerSub = r.Text(), r.Text()
	rec.Payload = r.Rest
	if r.Bad {
		return Record{}, errSpoolRecord
	}
	return rec, nil
}

// Encrypt encrypts the payload of a record when there is a key to do it with. Whether its queue is encrypted cannot
// be asked while the database is away, so all are.
func (s *Spool) Encrypt(r *Record) error {
	if !s.deps.Keys.Seals() {
		return nil
	}
	at := r.place()
	sealed, err := s.deps.Keys.Seal(nil, &at, r.TransactionID, r.Payload)
	if err != nil {
		return payload.KeyMissing(err)
	}
	r.Payload, r.Sealed = sealed, true
	return nil
}

// decrypt is the way back.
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

// place binds the payload of a record to its partition, whose number may not be known: no partition has the number 0,
// and no name has the sign between the names.
func (r *Record) place() seal.Place {
	return seal.Place{Tenant: r.Tenant, Queue: r.Pair.Queue + "\x1f" + r.Pair.Partition}
}
