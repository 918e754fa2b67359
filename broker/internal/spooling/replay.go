package spooling

import (
	"cmp"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/wire"
)

// quarantinePoll is how often the spool's folder is checked for replay requests.
const quarantinePoll = 2 * time.Second

// replayQuarantine moves the records that an operator has asked for from quarantine to the end of the spool.
func (s *Spool) replayQuarantine() {
	disk, ok := s.deps.Disk.(*spool.Spool)
	if !ok {
		return
	}
	err := disk.Replay(func(records [][]byte) error {
		var replayed Records
		for _, data := range records {
			r, err := DecodeRecord(data)
			if err != nil {
				replayed.data = append(replayed.data, data) // the drain quarantines it again
				continue
			}
			replayed.Add(&r)
		}
		if err := s.write(&replayed, false); err != nil {
			return err
		}
		s.deps.Log.Info("moved quarantined messages back to the spool", "messages", len(records))
		return nil
	})
	if err != nil && !errors.Is(err, spool.ErrClosed) {
		s.deps.Log.Warn("cannot replay quarantined messages; will retry", "err", err)
	}
}

// strand saves the records of a tenant that has left the cell in the database, from where a gateway forwards them. Left
// in the spool, they would block the messages of other tenants.
func (d *drainBatch) strand(tenant uuid.UUID) error {
	var stranded []*batchRecord
	var records [][]byte
	for _, r := range d.records {
		if r.partition == nil || r.rec.Tenant != tenant {
			continue
		}
		rec, _ := DecodeRecord(r.data) // r.rec is decrypted
		if !r.maybeStoredSince.IsZero() {
			rec.Unsure, rec.Accepted = true, r.maybeStoredSince
		}
		stranded, records = append(stranded, r), append(records, rec.Encode(nil))
	}
	if err := d.s.deps.Strand(tenant, records); err != nil {
		return err
	}
	for _, r := range stranded {
		r.state, r.err = recordStranded, nil
	}
	d.s.deps.Log.Info("spooled messages of a moved cluster will be forwarded by a gateway", "tenant", tenant, "messages", len(records))
	return nil
}

// DecryptStranded replaces encrypted records by plaintext, because the cell that receives them need not have this cell's keys.
// A record that does not decrypt stays as it is.
func DecryptStranded(keys *seal.Ring, records [][]byte) {
	for i, data := range records {
		if rec, err := DecodeRecord(data); err == nil && rec.Sealed {
			at := rec.place()
			if rec.Payload, err = keys.Open(nil, &at, rec.TransactionID, rec.Payload); err == nil {
				rec.Sealed = false
				records[i] = rec.Encode(nil)
			}
		}
	}
}

// StoreStranded stores records that a broker has passed to Deps.Strand. They may arrive more than once, so each is
// searched for first.
func (s *Spool) StoreStranded(tenant uuid.UUID, records [][]byte) error {
	d := &drainBatch{s: s, started: time.Now(), forwarded: true}
	for _, data := range records {
		rec, err := DecodeRecord(data)
		if err != nil || rec.Tenant != tenant {
			return wire.Errorf(wire.InvalidRequest, "records: want spool records of the token's tenant")
		}
		if !rec.Sealed { // it may end in the quarantine, which holds no plaintext
			if err := s.Encrypt(&rec); err != nil {
				return err
			}
			data = rec.Encode(nil)
		}
		d.add(&spool.Record{Data: data, Unsure: true, Since: rec.Accepted})
	}
	failure := d.prepare()
	if failure == nil {
		failure = d.storeRounds()
	}
	for _, r := range d.records {
		if messageFault(r.err) && s.Enabled() {
			d.noteQuarantine(r, s.deps.Disk.Quarantine(r.data, r.err.Error()))
		}
		if r.state == recordPending {
			return cmp.Or[error](failure, r.err, &wire.Error{Code: wire.QueueChanging, RetryAfter: time.Second, Outcome: wire.OutcomeNone})
		}
	}
	return nil
}
