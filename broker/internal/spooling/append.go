package spooling

import (
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/wire"
)

var errShareUsed = errors.New("the cluster has used its share of the spool")

// Records are encoded records to be appended together. The zero value is empty.
type Records struct {
	data     [][]byte
	contents contents
}

// Add encodes a record.
func (r *Records) Add(rec *Record) {
	data := rec.Encode(nil)
	r.data = append(r.data, data)
	r.contents.add(Key{rec.Tenant, rec.Pair}, sizeOf(data))
}

// Append writes records of one tenant, all or none, and wakes the drain. With Deps.Tenancy, the tenant may hold only as much
// as stays free.
func (s *Spool) Append(tenant uuid.UUID, records *Records) error {
	err := s.write(records, s.deps.Tenancy)
	if err == nil {
		return nil
	}
	// A line per refusal could fill the volume.
	if now, last := time.Now().UnixNano(), s.warnedAt.Load(); now-last >= int64(warnEvery) && s.warnedAt.CompareAndSwap(last, now) {
		s.deps.Log.Warn("cannot write to the spool; refusing pushes", "tenant", tenant, "err", err)
	}
	return err
}

func (s *Spool) write(records *Records, checkShares bool) error {
	defer s.Wake() // also after a failure, because only the drain resets outage
	if len(records.data) == 0 {
		return nil
	}
	// Count first, so that a push during the write is spooled behind these records.
	if err := s.reserve(&records.contents, checkShares); err != nil {
		s.refused.Add(int64(len(records.data)))
		return err
	}
	err := s.deps.Disk.Append(records.data...)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writing -= records.contents.total.Bytes
	if err != nil && !errors.Is(err, spool.ErrUnknown) { // otherwise the drain may find the records
		for key, n := range records.contents.partitions {
			s.contents.add(key, n.negated())
		}
	}
	return err
}

// reserve counts messages that are about to be written.
func (s *Spool) reserve(more *contents, checkShares bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if disk, ok := s.deps.Disk.(*spool.Spool); ok && checkShares {
		room, limit := disk.Room()
		free := room - s.writing - more.total.Bytes
		if free < 0 {
			return limit
		}
		for tenant, n := range more.tenants {
			if s.contents.tenants[tenant].Bytes+n.Bytes > free {
				return errShareUsed
			}
		}
	}
	s.writing += more.total.Bytes
	for key, n := range more.partitions {
		s.contents.add(key, n)
	}
	return nil
}

// AppendError is the error for a message that Append has refused with diskErr. cause says why the message was not stored in
// the database.
func AppendError(cause, diskErr error) error {
	e := wire.Wrap(wire.DatabaseUnavailable, errors.Join(cause, diskErr))
	e.Detail, e.Outcome, e.RetryAfter = "the database is unavailable", wire.OutcomeNone, time.Second
	switch {
	case cause == ErrBehind:
		e.Detail = ErrBehind.Detail
	case errors.Is(cause, dbwork.ErrPushTimedOut):
		e.Detail = "the database hit its statement or lock time limit"
	case wire.AsError(cause).Code == wire.Maintenance:
		e.Code, e.Detail = wire.Maintenance, "pushes are stopped for maintenance"
	}
	switch {
	case errors.Is(diskErr, errShareUsed):
		e.Detail += " and " + errShareUsed.Error()
	case errors.Is(diskErr, spool.ErrFull):
		e.Detail += " and the spool is full"
	case errors.Is(diskErr, spool.ErrVolumeFull):
		e.Detail += " and the spool's volume is full"
	default:
		e.Detail += " and the spool cannot be written"
	}
	if OutcomeUnknown(cause) || errors.Is(diskErr, spool.ErrUnknown) {
		e.Outcome = wire.OutcomeUnknown
	}
	return e
}
