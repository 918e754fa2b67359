package spooling

import (
	"cmp"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/spool"
	"github.com/queengate/queengate/wire"
)

const (
	// quarantinePoll is how often the spool's folder is checked for replay requests.
	quarantinePoll = 2 * time.Second
	// quarantineLookback is how far back a replayed message with an unknown outcome is searched for. It is short enough
	// for drained.doubt to let the message pass.
	quarantineLookback = sidecarAge - 5*clockDoubt
)

// replayQuarantine moves the records that an operator has asked for from quarantine to the end of the spool.
func (s *Spool) replayQuarantine() {
	disk, ok := s.deps.Disk.(*spool.Spool)
	if !ok {
		return
	}
	err := disk.Replay(func(records [][]byte) error {
		counts := map[Key]int{}
		for i := range records {
			r, err := DecodeRecord(records[i])
			if err != nil {
				continue // the drain quarantines it again
			}
			counts[Key{r.Tenant, r.Pair}]++
			if oldest := time.Now().Add(-quarantineLookback); r.Unsure && r.Accepted.Before(oldest) {
				r.Accepted = oldest
				records[i] = r.Encode(nil)
			}
		}
		if err := s.Append(records, counts); err != nil {
			return err
		}
		s.deps.Log.Info("moved quarantined messages back to the spool", "messages", len(records))
		return nil
	})
	if err != nil && !errors.Is(err, spool.ErrClosed) {
		s.deps.Log.Warn("cannot replay quarantined messages; will retry", "err", err)
	}
}

// strand hands the records of a fenced tenant to the database, from where a gateway forwards them to the tenant's cell.
// Left in the spool, they would hold up the messages of other tenants.
func (d *drained) strand(tenant uuid.UUID) error {
	var stranded []*drainedRecord
	var records [][]byte
	for _, r := range d.all {
		if r.group == nil || r.rec.Tenant != tenant {
			continue
		}
		rec, _ := DecodeRecord(r.data) // r.rec is decrypted
		if !r.since.IsZero() {
			rec.Unsure, rec.Accepted = true, r.since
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

// StoreStranded stores records that strand has kept in some cell. They may arrive more than once, so each is looked up first.
func (s *Spool) StoreStranded(tenant uuid.UUID, records [][]byte) error {
	d := &drained{s: s, at: time.Now(), forwarded: true}
	for _, data := range records {
		if rec, err := DecodeRecord(data); err != nil || rec.Tenant != tenant {
			return wire.Errorf(wire.InvalidRequest, "records: want spool records of the token's tenant")
		}
		d.add(&spool.Record{Data: data, Unsure: true, Since: d.at.Add(-quarantineLookback)})
	}
	failure := d.offer()
	for _, r := range d.all {
		if messageFault(r.err) && s.Enabled() {
			d.quarantine(r)
		}
		if r.state == recordPending {
			return cmp.Or[error](failure, r.err, &wire.Error{Code: wire.QueueChanging, RetryAfter: time.Second, Outcome: wire.OutcomeNone})
		}
	}
	return nil
}
