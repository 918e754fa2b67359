package store

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

// BrowseFilter chooses messages of a tenant. Empty names choose all; From and Before bound when they were stored.
type BrowseFilter struct {
	Queue, Partition, Namespace, Task string
	From, Before                      time.Time
}

// BrowsePartition is a partition with messages in a time window, and who has read how far.
type BrowsePartition struct {
	ID          int64
	UID         uuid.UUID
	Name        string
	Queue       Queue
	Low, High   int64 // offsets within the window and the log, inclusive; Low > High: none
	LogStart    int64
	Cursors     []BrowseCursor
	Incarnation Incarnation // in which ID is the partition's

	LastCreatedAt time.Time // of its newest message, even outside the window; zero if unknown
}

// BrowseCursor is how far a group is on a partition.
type BrowseCursor struct {
	Group     string
	Committed int64
	BatchEnd  int64     // (Committed, BatchEnd] is leased while Expires is not zero
	Expires   time.Time // of a live lease
	Ahead     int64     // of an unordered queue: so many messages after Committed were delivered; see Store.Spans
}

// laneColumns and laneCursors read a BrowsePartition of the aliases p and q, and need q's queueReaders. A reader without a cursor appears
// where it would start. Index: log_consumers_pkey.
const (
	laneColumns = queueColumns + `, p.id, p.uid, p.name, p.log_start, p.last_offset, p.last_created_at,
    k.names, k.committed, k.ends, k.expires, k.ahead`
	laneCursors = `
CROSS JOIN LATERAL (
    WITH cursors AS MATERIALIZED (
        SELECT k.consumer_group, k.committed, s.last_leased, s.leased_until,
            CASE WHEN s.unordered THEN queen.last_delivered(k) - k.committed ELSE 0 END AS ahead
        FROM queen.log_consumers k, queen.cursor_summary(k, p) s WHERE k.partition_id = p.id)
    SELECT array_agg(consumer_group) AS names, array_agg(committed) AS committed, array_agg(coalesce(last_leased, -1)) AS ends,
        array_agg(ahead) AS ahead, array_agg(leased_until) AS expires
    FROM (
        SELECT * FROM cursors
        UNION ALL
        SELECT r.consumer_group, min(r.committed), NULL, NULL, 0 FROM queen.reader_starts(rd.readers, p) r
        WHERE r.consumer_group <> ALL (ARRAY(SELECT consumer_group FROM cursors)) GROUP BY 1
        ORDER BY consumer_group) g
) k`
)

// newestPartitions selects the ids of the $8 partitions written last, among those that a BrowseFilter chooses. Pushes would have to
// maintain an index on last_created_at, so it reads them all. In the inner order the newest tend to come first, and the sort then
// rejects each of the others with one comparison.
//
// The inner LIMIT is none, but the planner cannot know that and so follows the index. Where one queue has most partitions, it
// would otherwise scan the whole table for each queue.
//
// Indexes: queues (tenant_id, name), log_partitions_live_due, log_partitions (queue_id, name).
const newestPartitions = `SELECT p.id FROM queen.queues q CROSS JOIN LATERAL (
        (SELECT p.id, p.last_created_at FROM queen.log_partitions p WHERE p.queue_id = q.id AND $3::text IS NULL AND ` + inBrowsedWindow + `
         ORDER BY p.oldest_live_at DESC LIMIT (SELECT NULL::bigint))
        UNION ALL
        (SELECT p.id, p.last_created_at FROM queen.log_partitions p WHERE p.queue_id = q.id AND p.name = $3 AND ` + inBrowsedWindow + `
         LIMIT 1)) p
    WHERE q.tenant_id = $1 AND ($2::text IS NULL OR q.name = $2)
      AND ($4::text IS NULL OR q.namespace = $4) AND ($5::text IS NULL OR q.task = $5)
    ORDER BY p.last_created_at DESC, p.id DESC LIMIT $8`

const inBrowsedWindow = `p.last_created_at >= $6 AND p.last_offset >= p.log_start AND p.oldest_live_at < $7`

var (
	// The partitions written last come first: the newest messages are among them. Offsets of the window are found by
	// halving, so old ones cost no walk.
	browsePartitions = statement(`SELECT ` + laneColumns + `,
    CASE WHEN p.oldest_live_at < $6 THEN queen.offset_before(p.id, $6) + 1 ELSE p.log_start END,
    CASE WHEN p.last_created_at >= $7 THEN queen.offset_before(p.id, $7) ELSE p.last_offset END
FROM (SELECT ARRAY(` + newestPartitions + `) AS ids OFFSET 0) newest
CROSS JOIN LATERAL queen.partitions_by_queue(newest.ids) b
CROSS JOIN LATERAL queen.queue_row(b.queue_id) q` + queueReaders + `
CROSS JOIN LATERAL unnest(b.partitions) p` + laneCursors + `
ORDER BY p.last_created_at DESC, p.id DESC`)

	laneByUID = statement(`SELECT ` + laneColumns + `, p.log_start, p.last_offset
FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id` + queueReaders + laneCursors + `
WHERE p.uid = $2 AND q.tenant_id = $1`)

	// Heads of segments, newest first; no blob is touched. Index: log_segments_pkey.
	segmentHeads = statement(`SELECT w.n, g.base_offset, g.end_offset, g.created_at, g.raw_bytes
FROM unnest(queen.owned_partitions($5, $1), $2::bigint[], $3::bigint[], $4::bigint[]) WITH ORDINALITY AS w (id, low, high, most, n)
CROSS JOIN LATERAL (
    SELECT g.base_offset, g.end_offset, g.created_at, g.raw_bytes FROM queen.log_segments g
    WHERE g.partition_id = w.id AND g.base_offset <= w.high
      AND g.base_offset >= coalesce((
          SELECT c.base_offset FROM queen.log_segments c
          WHERE c.partition_id = w.id AND c.base_offset <= w.low ORDER BY c.base_offset DESC LIMIT 1), w.low)
    ORDER BY g.base_offset DESC LIMIT w.most
) g
WHERE g.end_offset >= w.low ORDER BY w.n, g.base_offset DESC`)

	segmentBlobs = statement(`SELECT w.n, g.end_offset, g.created_at, g.blob
FROM unnest(queen.owned_partitions($3, $1), $2::bigint[]) WITH ORDINALITY AS w (id, base, n)
JOIN queen.log_segments g ON g.partition_id = w.id AND g.base_offset = w.base`)

	// The first live message with a hash. A match across two hashes is as good as impossible, and looked at closely.
	// Index: log_txns_pkey from the row that covers the start of the log.
	messageByHash = statement(`SELECT f.at, g.base_offset, g.end_offset, g.created_at, g.blob
FROM (
    SELECT greatest(t.base_offset, $2) + CASE WHEN h.pos % 16 = 1 THEN (h.pos - 1) / 16 ELSE (
        SELECT min(i) FROM generate_series(0, octet_length(h.hashes) / 16 - 1) AS i
        WHERE substring(h.hashes FROM 16 * i + 1 FOR 16) = $3) END AS at
    FROM queen.log_txns t
    CROSS JOIN LATERAL (SELECT substring(t.hashes FROM 16 * (least(greatest($2, t.base_offset), t.end_offset) - t.base_offset)::integer + 1) AS hashes OFFSET 0) live
    CROSS JOIN LATERAL (SELECT live.hashes, position($3::bytea in live.hashes) AS pos OFFSET 0) h
    WHERE t.partition_id = $1 AND h.pos > 0 AND t.end_offset >= $2 AND t.base_offset >= coalesce((
        SELECT c.base_offset FROM queen.log_txns c
        WHERE c.partition_id = $1 AND c.base_offset <= $2 ORDER BY c.base_offset DESC LIMIT 1), 0)
    ORDER BY t.base_offset LIMIT 1
) f
CROSS JOIN LATERAL (
    SELECT g.base_offset, g.end_offset, g.created_at, g.blob FROM queen.log_segments g
    WHERE g.partition_id = $1 AND g.base_offset <= f.at ORDER BY g.base_offset DESC LIMIT 1
) g
WHERE g.end_offset >= f.at AND queen.owns_partition($4, $1)`)
)

func scanLane(row pgx.Row) (*BrowsePartition, error) {
	l := new(BrowsePartition)
	var last int64
	var groups []string
	var committed, ends, ahead []int64
	var expires []*time.Time
	var lastCreated *time.Time
	if err := row.Scan(append(l.Queue.fields(), &l.ID, &l.UID, &l.Name, &l.LogStart, &last, &lastCreated,
		&groups, &committed, &ends, &expires, &ahead, &l.Low, &l.High)...); err != nil {
		return nil, err
	}
	l.LastCreatedAt = orZero(lastCreated)
	l.Low, l.High = max(l.Low, l.LogStart), min(l.High, last)
	for i, g := range groups {
		c := BrowseCursor{Group: g, Committed: committed[i], BatchEnd: ends[i], Ahead: ahead[i]}
		if expires[i] != nil {
			c.Expires = *expires[i]
		}
		l.Cursors = append(l.Cursors, c)
	}
	return l, nil
}

// BrowsePartitions returns the partitions that have messages in the window, the one written last first, at most so many.
// One read, no lock; its cost follows the partitions that the names choose.
func (s *Store) BrowsePartitions(ctx context.Context, tenant uuid.UUID, f BrowseFilter, most int) ([]*BrowsePartition, error) {
	var all []*BrowsePartition
	incarnation, err := s.queryIn(ctx, 0, "browse partitions", browsePartitions, []any{
		tenant, optional(f.Queue), optional(f.Partition), optional(f.Namespace), optional(f.Task), f.From, f.Before, most,
	}, func(rows pgx.Rows) error {
		l, err := scanLane(rows)
		all = append(all, l)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, l := range all {
		l.Incarnation = incarnation
	}
	return all, nil
}

// BrowsePartition returns a partition of the tenant with its cursors, nil when there is none.
func (s *Store) BrowsePartition(ctx context.Context, tenant, uid uuid.UUID) (*BrowsePartition, error) {
	var l *BrowsePartition
	incarnation, err := s.queryIn(ctx, 0, "read partition", laneByUID, []any{tenant, uid}, func(rows pgx.Rows) (err error) {
		l, err = scanLane(rows)
		return err
	})
	if l != nil {
		l.Incarnation = incarnation
	}
	return l, err
}

// OffsetRange asks for at most Most segments of a partition with offsets in [Low, High], the newest first.
type OffsetRange struct {
	Partition, Low, High int64
	Most                 int64
}

// SegmentHead is where a segment lies, without its messages.
type SegmentHead struct {
	Base, End int64
	CreatedAt time.Time
	RawBytes  int64
}

// SegmentHeads returns, for each range, the heads of its segments, the newest first. One read, no lock.
func (s *Store) SegmentHeads(ctx context.Context, tenant uuid.UUID, ranges []OffsetRange) ([][]SegmentHead, error) {
	ids, lows, highs := splitRanges(ranges)
	most := make([]int64, len(ranges))
	for i := range ranges {
		most[i] = ranges[i].Most
	}
	out := make([][]SegmentHead, len(ranges))
	err := s.query(ctx, "browse segments", segmentHeads, []any{ids, lows, highs, most, tenant}, func(rows pgx.Rows) error {
		var n int64
		var h SegmentHead
		err := rows.Scan(&n, &h.Base, &h.End, &h.CreatedAt, &h.RawBytes)
		if err == nil {
			out[n-1] = append(out[n-1], h)
		}
		return err
	})
	return out, err
}

func splitRanges(ranges []OffsetRange) (ids, lows, highs []int64) {
	for i := range ranges {
		ids, lows, highs = append(ids, ranges[i].Partition), append(lows, ranges[i].Low), append(highs, ranges[i].High)
	}
	return ids, lows, highs
}

// SegmentAddress names a segment by its partition and its first offset.
type SegmentAddress struct{ Partition, Base int64 }

// Segments returns the segments at the addresses, in their order; one that retention has removed has no blob.
func (s *Store) Segments(ctx context.Context, tenant uuid.UUID, known Incarnation, at []SegmentAddress) ([]StoredSegment, error) {
	ids, bases := make([]int64, len(at)), make([]int64, len(at))
	out := make([]StoredSegment, len(at))
	for i, a := range at {
		ids[i], bases[i] = a.Partition, a.Base
		out[i].Base = a.Base
	}
	incarnation, err := s.queryIn(ctx, known, "read segments", segmentBlobs, []any{ids, bases, tenant}, func(rows pgx.Rows) error {
		var n int64
		var g StoredSegment
		err := rows.Scan(&n, &g.End, &g.CreatedAt, &g.Blob)
		if err == nil {
			g.Base = out[n-1].Base
			out[n-1] = g
		}
		return err
	})
	for i := range out {
		out[i].Incarnation = incarnation
	}
	return out, err
}

// StoredMessage is a message in the log.
type StoredMessage struct {
	PartitionID  int64
	PartitionUID uuid.UUID
	Offset       int64
	Base         int64 // of its segment
	CreatedAt    time.Time
	Frame        segment.Frame
}

// Message returns the first message of the lane in the log that has the transaction id, nil when there is none. It
// looks at the sidecar, which may forget earlier than retention does.
func (s *Store) Message(ctx context.Context, l *BrowsePartition, transactionID string) (*StoredMessage, error) {
	hash := segment.HashID(transactionID)
	var m *StoredMessage
	args := []any{l.ID, l.LogStart, hash[:], l.Queue.Tenant}
	_, err := s.queryIn(ctx, l.Incarnation, "find message", messageByHash, args, func(rows pgx.Rows) error {
		found := StoredMessage{PartitionID: l.ID, PartitionUID: l.UID}
		var end int64
		var blob []byte
		if err := rows.Scan(&found.Offset, &found.Base, &end, &found.CreatedAt, &blob); err != nil {
			return err
		}
		r, err := segment.Open(bytes.Clone(blob))
		if err == nil && int64(r.Len()) != end-found.Base+1 {
			err = segment.ErrCorrupt
		}
		if err != nil {
			return pg.Error("find message", wire.Wrap(wire.Internal, fmt.Errorf("segment %d of partition %d: %w", found.Base, l.ID, err)))
		}
		found.Frame = r.Frame(int(found.Offset - found.Base))
		if found.Frame.TransactionID == transactionID {
			m = &found
		}
		return nil
	})
	return m, err
}
