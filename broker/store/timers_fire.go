package store

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/pg"
)

var (
	nextTimers = statement(`SELECT shards, wait FROM queen.next_timers(coalesce($1::bigint[], '{}'), $2)`)
	dueTimers  = statement(`SELECT address, tenant_id, queue, queue_id, partition_id, encrypted, message_id, txn, producer_sub, payload, raw_bytes, deliver_at
FROM queen.due_timers($1, coalesce($2::bigint[], '{}'), $3, $4)`)
	fireTimers = statement(`SELECT ordinal, status, last_offset, created_at FROM queen.fire_timers(
		p_wait => $1, p_partitions => $2, p_counts => $3, p_raw_bytes => $4, p_tenants => $5, p_blobs => $6, p_hashes => $7, p_sealed => $8,
		t_segments => $9, t_rows => $10, t_ids => $11)`)
)

// TimerBatch is due timers of one partition, earliest first.
type TimerBatch struct {
	Partition Partition       // only ID, QueueID, Tenant, Queue and Encrypted
	Frames    []segment.Frame // if the partition is encrypted, the caller seals those that are not
	DeliverAt []time.Time     // of each frame

	rows []pgtype.TID
}

// Truncate keeps the first n timers.
func (b *TimerBatch) Truncate(n int) {
	b.Frames, b.DeliverAt, b.rows = b.Frames[:n], b.DeliverAt[:n], b.rows[:n]
}

// NextTimers returns the shards that have due timers and the time until the earliest timer, at most maxWait. It ignores
// the partitions in skip. Its cost does not grow with the number of pending timers.
func (s *Store) NextTimers(ctx context.Context, skip []int64, maxWait time.Duration) (shards []int32, wait time.Duration, err error) {
	err = s.query(ctx, "find next timer", nextTimers, []any{skip, maxWait},
		func(rows pgx.Rows) error { return rows.Scan(&shards, &wait) })
	return shards, wait, err
}

// DueTimers reads due timers without locking them. The tenants of the shards, at least one, share limit and maxBytes
// equally, and so do a tenant's queues. The last timer may exceed maxBytes.
func (s *Store) DueTimers(ctx context.Context, shards []int32, skip []int64, limit, maxBytes int) (batches []*TimerBatch, err error) {
	var (
		row  pgtype.TID
		p    Partition
		f    segment.Frame
		size int
		at   time.Time
	)
	fields := []any{
		&row, (*[16]byte)(&p.Tenant), &p.Queue, &p.QueueID, &p.ID, &p.Encrypted,
		(*[16]byte)(&f.ID), &f.TransactionID, &f.ProducerSub, &f.Payload, &size, &at,
	}
	args := []any{shards, skip, max(limit/len(shards), 1), max(maxBytes/len(shards), 1)}
	err = s.query(ctx, "read due timers", dueTimers, args, func(rows pgx.Rows) error {
		if err := rows.Scan(fields...); err != nil {
			return err
		}
		if len(batches) == 0 || batches[len(batches)-1].Partition.ID != p.ID {
			batches = append(batches, &TimerBatch{Partition: p})
		}
		f.Added = uint16(len(f.Payload) - size)
		f.Encrypted = f.Added > 0
		b := batches[len(batches)-1]
		b.Frames, b.DeliverAt, b.rows = append(b.Frames, f), append(b.DeliverAt, at), append(b.rows, row)
		return nil
	})
	return batches, err
}

// FireTimers stores each batch and deletes its timers, in one commit. It is safe to repeat and to race.
//
// A batch is PushMissing, and untouched, if one of its timers was cancelled, replaced or fired since it was read. It is
// PushBusy if its partition is locked; with wait, only after 100 ms.
func (s *Store) FireTimers(ctx context.Context, batches []*TimerBatch, wait bool) ([]PushVerdict, error) {
	const op = "fire timers"
	args := fireArgs(batches, wait)
	conn, err := s.acquire(ctx, op)
	if err != nil {
		return nil, err
	}
	defer conn.Release()
	verdicts := make([]PushVerdict, len(batches))
	err = commitRows(ctx, conn.Conn(), op, fireTimers, args, func(rows pgx.Rows) error {
		var ordinal int
		var v PushVerdict
		if err := rows.Scan(&ordinal, &v.Status, &v.LastOffset, &v.CreatedAt); err != nil {
			return err
		}
		verdicts[ordinal-1] = v
		return nil
	})
	if pg.State(err) == lockNotAvailable {
		return slices.Repeat([]PushVerdict{{Status: PushBusy}}, len(batches)), nil
	}
	return verdicts, err
}

func fireArgs(batches []*TimerBatch, wait bool) []any {
	n := len(batches)
	partitions, counts, sizes := make([]int64, n), make([]int32, n), make([]int64, n)
	tenants, blobs, hashes, sealed := make([][16]byte, n), make([][]byte, n), make([][]byte, n), make([]bool, n)
	var ordinals []int32
	var rows []pgtype.TID
	var ids [][16]byte
	for i, b := range batches {
		partitions[i], counts[i], tenants[i], sealed[i] = b.Partition.ID, int32(len(b.Frames)), b.Partition.Tenant, true
		blobs[i] = segment.EncodeSplit(nil, b.Frames)
		hashes[i] = appendHashes(nil, segment.AppendHashes(nil, b.Frames), dedup.Encode(b.Frames), nil)
		rows = append(rows, b.rows...)
		for _, f := range b.Frames {
			sizes[i] += int64(f.StoredBytes())
			sealed[i] = sealed[i] && f.Encrypted
			ordinals, ids = append(ordinals, int32(i+1)), append(ids, f.ID)
		}
	}
	return []any{wait, partitions, counts, sizes, tenants, blobs, hashes, sealed, ordinals, rows, ids}
}
