package store

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/segment"
)

// Bounds of one SearchSegments call. A single segment may exceed the last two.
const (
	searchSteps    = 4000 // queues, partitions and segments
	searchBytes    = 8 << 20
	searchMessages = 50_000
)

// No lock. Indexes: queues (tenant_id, name), log_partitions (queue_id, name), log_segments_pkey, log_dlq_tenant.
var (
	searchSegments = statement(`SELECT * FROM queen.search_segments(
		p_tenant => $1, p_queue => $2, p_partition => $3, p_from => $4, p_before => $5, p_hash => $6, p_at_queue => $7,
		p_at_partition => $8, p_at_offset => $9, p_steps => $10, p_bytes => $11, p_messages => $12)`)

	searchSize = statement(`SELECT coalesce(sum(
        CASE WHEN p.last_created_at >= $5 THEN queen.offset_before(p.id, $5) ELSE p.last_offset END
      - CASE WHEN p.oldest_live_at < $4 THEN queen.offset_before(p.id, $4) ELSE p.log_start - 1 END), 0)::bigint
    + (SELECT count(*) FROM queen.log_dlq d
        WHERE d.tenant_id = $1 AND ($2::text IS NULL OR d.queue = $2) AND ($3::text IS NULL OR d.partition_name = $3))
FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id
WHERE q.tenant_id = $1 AND ($2::text IS NULL OR q.name = $2) AND ($3::text IS NULL OR p.name = $3)
  AND p.last_created_at >= $4 AND p.oldest_live_at < $5`)

	segmentAt = statement(`SELECT q.name, p.name, p.id, p.uid, $3::bigint, $3::bigint, g.base_offset, g.created_at, g.blob
FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
CROSS JOIN LATERAL (
    SELECT g.base_offset, g.end_offset, g.created_at, g.blob FROM queen.log_segments g
    WHERE g.partition_id = p.id AND g.base_offset <= $3 ORDER BY g.base_offset DESC LIMIT 1) g
WHERE q.tenant_id = $1 AND p.id = $2 AND $3 BETWEEN p.log_start AND g.end_offset`)
)

// SearchPosition is a place in the order of a search: by queue, by partition, and by falling offset. The zero value is the start.
type SearchPosition struct {
	Pair
	Offset int64
}

// SearchSegment is a segment of which a search reads the offsets from Low to High.
type SearchSegment struct {
	Pair
	PartitionID     int64
	PartitionUID    uuid.UUID
	Low, High, Base int64
	CreatedAt       time.Time
	Blob            []byte // nil: it cannot have the transaction id that is searched for
}

// scan reads a row of queen.search_segments and reports whether it is a segment, rather than the place to resume at.
func (g *SearchSegment) scan(rows pgx.Rows) (bool, error) {
	var uid *uuid.UUID
	var base *int64
	var created *time.Time
	err := rows.Scan(&g.Queue, &g.Partition, &g.PartitionID, &uid, &g.Low, &g.High, &base, &created, &g.Blob)
	if err != nil || base == nil {
		return false, err
	}
	g.PartitionUID, g.Base, g.CreatedAt = *uid, *base, *created
	return true, nil
}

// Open decodes the segment, which keeps Blob in use. Errors wrap segment.ErrCorrupt.
func (g *SearchSegment) Open() (*segment.Reader, error) {
	r, err := segment.Open(g.Blob)
	if err == nil && int64(r.Len()) <= g.High-g.Base {
		err = segment.ErrCorrupt
	}
	if err != nil {
		return nil, fmt.Errorf("segment %d of partition %d: %w", g.Base, g.PartitionID, err)
	}
	return r, nil
}

// SearchSegments returns about 8 MiB of the segments that f selects, from a position on, and the position after them, or
// nil at the end. It ignores f.Namespace and f.Task. transactionID may be "". One read, no lock.
func (s *Store) SearchSegments(ctx context.Context, tenant uuid.UUID, f BrowseFilter, transactionID string, at SearchPosition) (page []SearchSegment, next *SearchPosition, err error) {
	var hash []byte
	if transactionID != "" {
		sum := segment.HashID(transactionID)
		hash = sum[:]
	}
	args := []any{
		tenant, optional(f.Queue), optional(f.Partition), f.From, f.Before, hash, at.Queue, at.Partition, at.Offset,
		searchSteps, searchBytes, searchMessages,
	}
	err = s.query(ctx, "search messages", searchSegments, args, func(rows pgx.Rows) error {
		var g SearchSegment
		isSegment, err := g.scan(rows)
		if isSegment {
			page = append(page, g)
		} else {
			next = &SearchPosition{g.Pair, g.High}
		}
		return err
	})
	return page, next, err
}

// SearchSize returns how many messages and dead letters a search with this filter reads. Its cost follows their partitions
// and the dead letters.
func (s *Store) SearchSize(ctx context.Context, tenant uuid.UUID, f BrowseFilter) (n int64, err error) {
	args := []any{tenant, optional(f.Queue), optional(f.Partition), f.From, f.Before}
	err = s.query(ctx, "size search", searchSize, args, func(rows pgx.Rows) error { return rows.Scan(&n) })
	return n, err
}

// SegmentAt returns the segment that holds one offset of a partition of the tenant, or nil.
func (s *Store) SegmentAt(ctx context.Context, tenant uuid.UUID, partition, offset int64) (g *SearchSegment, err error) {
	err = s.query(ctx, "read segment", segmentAt, []any{tenant, partition, offset}, func(rows pgx.Rows) error {
		g = new(SearchSegment)
		_, err := g.scan(rows)
		return err
	})
	return g, err
}

// MessageAt returns the message at an offset of the partition, or nil. Unlike Message, it works for as long as the message
// is retained.
func (s *Store) MessageAt(ctx context.Context, l *BrowsePartition, offset int64) (*StoredMessage, error) {
	g, err := s.SegmentAt(ctx, l.Queue.Tenant, l.ID, offset)
	if err != nil || g == nil || g.PartitionUID != l.UID {
		return nil, err
	}
	r, err := g.Open()
	if err != nil {
		return nil, err
	}
	return &StoredMessage{
		PartitionID: l.ID, PartitionUID: l.UID, Offset: offset, Base: g.Base, CreatedAt: g.CreatedAt, Frame: r.Frame(int(offset - g.Base)),
	}, nil
}

// Indexes: log_partitions (uid), log_dlq_offset.
var letterAtOffset = statement(`SELECT ` + letterColumns + ` FROM queen.log_partitions p JOIN queen.log_dlq d ON d.partition_id = p.id
WHERE p.uid = $2 AND d.tenant_id = $1 AND d.offset_ = $3 ORDER BY d.failed_at DESC, d.id DESC LIMIT 1`)

// LetterAtOffset returns the newest dead letter of the message at an offset, or nil.
func (s *Store) LetterAtOffset(ctx context.Context, tenant, partition uuid.UUID, offset int64) (*Letter, error) {
	return s.letter(ctx, letterAtOffset, tenant, partition, offset)
}
