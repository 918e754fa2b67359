package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// Counts are the messages of a partition or a queue as its slowest reader sees them. They are differences of
// watermarks: nothing is counted row by row but dead letters.
type Counts struct {
	Total      int64 // retained
	Pending    int64 // not finished by the slowest reader; all, without a reader
	Processing int64 // leased now, added up over all groups; at most Pending
	DeadLetter int64 // filed; 0 in a Summary
}

// Completed returns what is neither pending nor dead.
func (c Counts) Completed() int64 { return max(0, c.Total-c.Pending-c.DeadLetter) }

// Summary is one queue of a listing.
type Summary struct {
	Queue
	Partitions    int64
	RetainedBytes int64
	Segments      int64
	Counts
	// NoConsumerSeconds is how long a message has been available in a queue that has no consumer group, or 0.
	NoConsumerSeconds int64
	// QueueSet is the tenant's QueueSetVersion at the time of the listing.
	QueueSet string
}

// PartitionDetail is one partition of a queue.
type PartitionDetail struct {
	ID            int64
	UID           uuid.UUID
	Name          string
	Created       time.Time
	RetainedBytes int64
	Segments      int64
	Oldest        time.Time // created_at of the first live segment; zero when there is none
	Newest        time.Time // of the last one
	Retrying      int64     // of the group that has the most, at most Pending - Processing
	Counts
}

// queueReaders joins the queue q with its readers as rd.readers.
const queueReaders = ` CROSS JOIN LATERAL queen.queue_readers(q.id) rd (readers)`

// partitionsOfQueue is the partitions p of the queue $1 of the tenant $2, with their counts.
const partitionsOfQueue = `queen.queue_readers($1) rd (readers) JOIN queen.log_partitions p ON p.queue_id = $1 AND queen.owns_queue($2, $1)` + partitionCounts

// partitionCounts joins the partition p with its totals c. It needs the readers of p's queue as rd.readers.
const partitionCounts = ` CROSS JOIN LATERAL queen.partition_totals(rd.readers, p) c`

// No lock. Indexes: queues (tenant_id, name), log_partitions (queue_id, name), log_consumers_pkey, group_registrations_pkey.
var listQueues = statement(`SELECT ` + queueColumns + `, s.partitions, s.bytes, s.segments, s.total, s.pending, s.processing,
    CASE WHEN s.has_cursors OR cardinality(rd.readers) > 0 THEN 0
         ELSE greatest(` + secondsSince("s.oldest") + ` - q.delayed_processing - q.window_buffer, 0) END,
    (` + selectQueueSet + `)
FROM queen.queues q` + queueReaders + `
CROSS JOIN LATERAL (
    SELECT count(*), coalesce(sum(p.retained_bytes), 0)::bigint, coalesce(sum(p.segments), 0)::bigint,
           coalesce(sum(c.total), 0)::bigint, coalesce(sum(c.pending), 0)::bigint, coalesce(sum(c.processing), 0)::bigint,
           bool_or(c.has_cursors), min(p.oldest_live_at) FILTER (WHERE c.pending > 0)
      FROM queen.log_partitions p` + partitionCounts + `
     WHERE p.queue_id = q.id
) s (partitions, bytes, segments, total, pending, processing, has_cursors, oldest)
WHERE q.tenant_id = $1 AND ` + inScope + ` ORDER BY q.name LIMIT $4 OFFSET $5`)

// No lock. Indexes: log_partitions (queue_id, name), log_consumers_pkey, log_dlq_partition.
var queuePartitions = statement(`SELECT ` + partitionColumns + ` FROM ` + partitionsOfQueue + ` ORDER BY p.name`)

// partitionColumns are the columns of alias p, with its counts, that PartitionDetail.scan reads.
const partitionColumns = `p.id, p.uid, p.name, p.created_at, p.retained_bytes, p.segments,
    p.oldest_live_at, CASE WHEN p.last_offset >= p.log_start THEN p.last_created_at END,
    c.total, c.pending, c.processing, least(c.most_retrying, c.pending - c.processing),
    (SELECT count(*) FROM queen.log_dlq d WHERE d.partition_id = p.id)`

func (p *PartitionDetail) scan(rows pgx.Rows, before ...any) error {
	var oldest, newest *time.Time
	err := rows.Scan(append(before, &p.ID, &p.UID, &p.Name, &p.Created, &p.RetainedBytes, &p.Segments, &oldest, &newest,
		&p.Total, &p.Pending, &p.Processing, &p.Retrying, &p.DeadLetter)...)
	p.Oldest, p.Newest = orZero(oldest), orZero(newest)
	return err
}

// Queues returns the queues of the tenant that f lets pass, by namespace and task only, in bytewise order of their names.
// One read, no lock; its cost follows the tenant's partitions and cursors.
func (s *Store) Queues(ctx context.Context, tenant uuid.UUID, f ResourceFilter) ([]Summary, error) {
	var all []Summary
	args := []any{tenant, orNull(f.Namespace), orNull(f.Task), limitOf(f.Page), f.Offset}
	err := s.query(ctx, "list queues", listQueues, args, func(rows pgx.Rows) error {
		var q Summary
		columns := append(q.fields(), &q.Partitions, &q.RetainedBytes, &q.Segments, &q.Total, &q.Pending, &q.Processing)
		err := rows.Scan(append(columns, &q.NoConsumerSeconds, &q.QueueSet)...)
		all = append(all, q)
		return err
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// EachPartition calls each for the partitions of a queue in bytewise order of their names. One read, no lock. each must not block.
func (s *Store) EachPartition(ctx context.Context, q *Queue, each func(*PartitionDetail)) error {
	_, err := s.queryIn(ctx, q.Incarnation, "list partitions", queuePartitions, []any{q.ID, q.Tenant}, func(rows pgx.Rows) error {
		var p PartitionDetail
		if err := p.scan(rows); err != nil {
			return err
		}
		each(&p)
		return nil
	})
	return err
}
