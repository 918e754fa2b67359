package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// groupIsPaused is a column for the partition p and the cursor k.
const groupIsPaused = `EXISTS (SELECT FROM queen.paused_groups z
    WHERE z.queue_id = p.queue_id AND z.consumer_group = k.consumer_group OFFSET 0) AS paused`

// No lock. Indexes: queues (tenant_id, name), log_partitions (queue_id, name), log_consumers_pkey, log_segments_pkey.
var (
	blockedPartitions = statement(`SELECT queen.pending_since(b.id, b.blocked_at - 1), b.* FROM (
    SELECT count(*) OVER (), q.name AS queue, p.name, p.id, p.uid, k.consumer_group, s.blocked_at,
           c.pending - (s.blocked_at - c.first_pending), d.*, ` + groupIsPaused + `
    FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id JOIN queen.log_consumers k ON k.partition_id = p.id,
         queen.cursor_summary(k, p) s, queen.own_job_counts(k, p, k.consumer_group, p.log_start) c,
         queen.job_delivery(k, p.log_start, s.blocked_at) d
    WHERE q.tenant_id = $1 AND ($2::text IS NULL OR q.name = $2) AND ($3::text IS NULL OR k.consumer_group = $3) AND s.blocked_at IS NOT NULL
    ORDER BY d.attempts DESC, q.name, p.name, k.consumer_group LIMIT $4
) b ORDER BY b.attempts DESC, b.queue, b.name, b.consumer_group`)

	messageDeliveries = statement(`SELECT k.consumer_group, d.*, ` + groupIsPaused + `
FROM queen.log_partitions p JOIN queen.log_consumers k ON k.partition_id = p.id, queen.job_delivery(k, p.log_start, $2) d
WHERE p.id = $1 AND queen.owns_queue($3, p.queue_id) AND $2 >= p.log_start AND NOT queen.is_finished(k, $2)`)
)

// scanDelivery reads a row that ends with the columns of queen.job_delivery and groupIsPaused.
func scanDelivery(rows pgx.Rows, d *wire.Delivery, before ...any) error {
	err := rows.Scan(append(before, &d.Deliveries, &d.Failures, &d.LastError, &d.RetryAt, &d.LeaseExpiresAt, &d.Next, &d.Suspect,
		&d.Paused)...)
	d.RetryAt, d.LeaseExpiresAt = inMillis(d.RetryAt), inMillis(d.LeaseExpiresAt)
	return err
}

// inMillis gives a time the zone and precision of the API.
func inMillis(t *time.Time) *time.Time {
	if t == nil {
		return nil
	}
	return new(t.UTC().Truncate(time.Millisecond))
}

// BlockedPartitions returns up to limit partitions whose next message keeps a group from advancing, the most delivered
// first. queue and group may be "" for all. One read, no lock; its cost follows the cursors that they select.
func (s *Store) BlockedPartitions(ctx context.Context, tenant uuid.UUID, queue, group string, limit int) (wire.BlockedPartitions, error) {
	list := wire.BlockedPartitions{Partitions: []wire.BlockedPartition{}}
	args := []any{tenant, optional(queue), optional(group), limit}
	err := s.query(ctx, "list blocked partitions", blockedPartitions, args, func(rows pgx.Rows) error {
		var b wire.BlockedPartition
		var pushed *time.Time
		err := scanDelivery(rows, &b.Delivery, &pushed, &list.Total, &b.Queue, &b.Partition, nil, &b.PartitionID, &b.Group, &b.Offset, &b.Lag)
		if pushed != nil {
			b.LagSeconds = int64(max(time.Since(*pushed), 0) / time.Second)
		}
		list.Partitions = append(list.Partitions, b)
		return err
	})
	return list, err
}

// Deliveries returns the delivery state of a message for each group that has not finished it.
func (s *Store) Deliveries(ctx context.Context, l *BrowsePartition, offset int64) (map[string]wire.Delivery, error) {
	all := map[string]wire.Delivery{}
	args := []any{l.ID, offset, l.Queue.Tenant}
	_, err := s.queryIn(ctx, l.Incarnation, "read deliveries", messageDeliveries, args, func(rows pgx.Rows) error {
		var group string
		var d wire.Delivery
		err := scanDelivery(rows, &d, &group)
		all[group] = d
		return err
	})
	return all, err
}
