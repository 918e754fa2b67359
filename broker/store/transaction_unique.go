package store

import (
	"context"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

var (
	lockJobIDs = statement(`SELECT FROM queen.lock_job_ids($1, $2, queen.owned_partitions($1, $3))`)
	// Without duplicates, idHolders returns one row with the ordinal 0.
	idHolders = statement(`WITH owned AS MATERIALIZED (SELECT queen.owned_partitions($1, $3, $4) AS ids),
h AS MATERIALIZED (SELECT h.* FROM owned, queen.id_holders(
	p_tenant => $1, p_timers => $2, p_partitions => ids, p_queues => $5, p_keys => $6, p_hashes => $7, p_until => $8, p_verified => $9,
	p_windows => $10) h)
SELECT coalesce(ordinal, 0), coalesce(at_offset, 0), coalesce(created_at, now()), cancelled IS TRUE, message_id, lagging
FROM owned, queen.lagging_group(ids, $8, ARRAY(SELECT ordinal FROM h), ARRAY(SELECT at_offset FROM h)) LEFT JOIN h ON true ORDER BY 1`)
)

// executeUnique runs a transaction with Rules inside the caller's database transaction. ack runs queen.transact without
// segments. It comes first, so that a job that the transaction finishes no longer holds its id.
func (x *transact) executeUnique(ctx context.Context, conn *pgx.Conn, ack func() (bool, error)) (applied bool, err error) {
	ctx, acked := context.WithoutCancel(ctx), true
	if len(x.in.Acks)+len(x.leases) > 0 { // timers and partitions are locked before cursors
		partitions := arrayOf(x.in.Pushes, func(s Segment) int64 { return s.PartitionID })
		if _, err := conn.Exec(ctx, lockJobIDs, x.in.Tenant, x.in.Timers != nil, partitions); err != nil {
			return false, pg.Error("lock job ids", err)
		}
		if acked, err = ack(); err != nil {
			return false, err
		}
	}
	// This also runs after a refused ack, because SDKs recognise the repeat of a committed transaction by a duplicate.
	if err := x.findHolders(ctx, conn); err != nil || !acked || x.pushRefused() {
		return false, err
	}
	if err := x.pushRemaining(ctx, conn); err != nil || x.pushRefused() {
		return false, err
	}
	if x.in.Timers != nil {
		x.timers, err = applyTimers(ctx, conn, x.in.Timers)
	}
	return err == nil, err
}

func (x *transact) pushRefused() bool {
	return slices.ContainsFunc(x.pushes, func(v PushVerdict) bool { return v.Status != PushStored })
}

// findHolders locks the partitions and lists the duplicates in x.pushes. One that may not be skipped makes its segment PushDuplicate.
func (x *transact) findHolders(ctx context.Context, conn *pgx.Conn) error {
	type position struct{ segment, frame int }
	var (
		positions                     []position
		partitions, verified, windows []int64
		uids                          []pgtype.UUID
		queues, keys, until           []string
		hashes                        [][]byte
	)
	rules := x.in.Rules
	for i, b := range rules.Batches {
		s := &x.in.Pushes[i]
		for k := range b.Frames {
			positions, partitions, uids = append(positions, position{i, k}), append(partitions, s.PartitionID), append(uids, optionalUUID(s.PartitionUID))
			queues, keys = append(queues, b.Queue), append(keys, wire.DelayedPushKey(b.Partition, b.Frames[k].TransactionID))
			hashes, until = append(hashes, s.Hashes[16*k:][:16]), append(until, string(b.Until[k]))
			verified, windows = append(verified, s.Verified.in(x.incarnation)), append(windows, s.DedupWindow.Microseconds())
		}
	}
	if len(positions) == 0 {
		return nil
	}
	rows, err := conn.Query(ctx, idHolders, x.in.Tenant, x.in.Timers != nil, partitions, uids, queues, keys, hashes, until, verified, windows)
	if err == nil {
		var ordinal int
		var d Dup
		var delayed pgtype.UUID
		_, err = pgx.ForEachRow(rows, []any{&ordinal, &d.Offset, &d.CreatedAt, &d.Cancelled, &delayed, &rules.LaggingGroup}, func() error {
			if ordinal == 0 {
				return nil
			}
			at := positions[ordinal-1]
			d.Frame, d.DelayedID = at.frame, delayed.Bytes
			v := &x.pushes[at.segment]
			if v.Dups = append(v.Dups, d); until[ordinal-1] == "" && !rules.SkipAll {
				v.Status = PushDuplicate
			}
			return nil
		})
	}
	return pg.Error("check job ids", err)
}

// pushRemaining stores the segments without their duplicates.
func (x *transact) pushRemaining(ctx context.Context, conn *pgx.Conn) error {
	segs := slices.Clone(x.in.Pushes)
	var order []int
	for i := range segs {
		segs[i].DedupWindow = 0 // findHolders has decided
		if segs[i].leaveOut(x.in.Rules.Batches[i].Frames, x.pushes[i].Dups); segs[i].Count > 0 {
			order = append(order, i)
		}
	}
	if len(order) == 0 {
		return nil
	}
	c := newCall()
	defer c.release()
	c.bool(false)
	c.transactionSegments(segs, order, x.incarnation)
	c.bools(len(order), func(i int) bool { return segs[order[i]].Sealed })
	c.optionalUUIDs(len(order), func(i int) uuid.UUID { return segs[order[i]].PartitionUID })
	return runOn(ctx, conn, pushBundle, c, func(row [][]byte) { x.pushes[order[asInt4(row[0])-1]].read(row, x.incarnation) })
}

// leaveOut encodes the segment, which consists of frames, again without dups.
func (s *Segment) leaveOut(frames []segment.Frame, dups []Dup) {
	if len(dups) == 0 {
		return
	}
	var kept []segment.Frame
	for i := range frames {
		if len(dups) > 0 && dups[0].Frame == i {
			s.RawBytes, dups = s.RawBytes-int64(frames[i].StoredBytes()), dups[1:]
		} else {
			kept = append(kept, frames[i])
		}
	}
	if s.Count = len(kept); s.Count > 0 {
		s.Blob, s.Hashes = segment.EncodeSplit(nil, kept), segment.AppendHashes(nil, kept)
	}
}
