package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// These fragments are about the cursor k on the partition p.
const (
	nextOffset = `greatest(k.committed + 1, p.log_start)`
	// failedOffset is the uncommitted message that failed last, or NULL.
	failedOffset = `CASE WHEN k.batch_retry_count > 0 AND k.retry_offset >= ` + nextOffset + ` THEN k.retry_offset END`
	// isBlocked says that the next message has failed, waits for a retry, or is past its first delivery; on an unordered queue,
	// that too many messages are unfinished.
	isBlocked = `(p.last_offset >= ` + nextOffset + ` AND (` + failedOffset + ` IS NOT NULL OR k.retry_at > now()
    OR k.earlier_deliveries[1] >= ` + nextOffset + ` OR k.unfinished >= queen.max_unfinished()))`
	// deliveryColumns are those of wire.Delivery for the offset m.at, with spanAt.
	deliveryColumns = `coalesce(s.deliveries, queen.count_deliveries(
        queen.past_deliveries(k.earlier_deliveries, k.delivered_to, false, k.committed), m.at, false), 0) AS deliveries,
    CASE WHEN ` + failedOffset + ` = m.at THEN k.batch_retry_count ELSE coalesce(s.failures, 0) END AS failures,
    CASE WHEN ` + failedOffset + ` = m.at THEN k.last_error ELSE s.last_error END AS last_error,
    CASE WHEN k.retry_at > now() THEN k.retry_at WHEN s.lease IS NULL AND s.due > now() THEN s.due END AS retry_at,
    CASE WHEN k.lease_expires_at > now() AND m.at <= k.batch_end THEN k.lease_expires_at
         WHEN s.lease IS NOT NULL AND s.due > now() THEN s.due END AS leased_until,
    m.at = greatest(coalesce(k.handed_to, k.committed) + 1, p.log_start) OR s.due IS NOT NULL AS is_next,
    queen.waits_as_suspect(k, m.at, s.expiries, s.lease, s.due) AS suspect`
	// spanAt joins the span s that holds the offset m.at, if there is one. Index: log_spans_pkey.
	spanAt = `
LEFT JOIN LATERAL (
    SELECT * FROM queen.log_spans s
     WHERE k.unfinished > 0 AND s.partition_id = k.partition_id AND s.consumer_group = k.consumer_group AND s.last_offset >= m.at
     ORDER BY s.last_offset LIMIT 1) s ON s.first_offset <= m.at`
)

// No lock. Indexes: queues (tenant_id, name), log_partitions (queue_id, name), log_consumers_pkey, log_segments_pkey.
var (
	blockedPartitions = statement(`SELECT queen.pending_since(b.id, b.at - 1), b.* FROM (
    SELECT count(*) OVER (), q.name AS queue, p.name, p.id, p.uid, k.consumer_group, m.at,
    p.last_offset - m.at + 1 - ` + finishedAhead + `, ` + deliveryColumns + `
    FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id JOIN queen.log_consumers k ON k.partition_id = p.id
    CROSS JOIN LATERAL (SELECT coalesce(` + failedOffset + `, ` + nextOffset + `) AS at) m` + spanAt + `
    WHERE q.tenant_id = $1 AND ($2::text IS NULL OR q.name = $2) AND ($3::text IS NULL OR k.consumer_group = $3) AND ` + isBlocked + `
    ORDER BY deliveries DESC, q.name, p.name, k.consumer_group LIMIT $4
) b ORDER BY b.deliveries DESC, b.queue, b.name, b.consumer_group`)

	messageDeliveries = statement(`SELECT k.consumer_group, ` + deliveryColumns + `
FROM queen.log_partitions p JOIN queen.log_consumers k ON k.partition_id = p.id CROSS JOIN (SELECT $2::bigint AS at) m` + spanAt + `
WHERE p.id = $1 AND m.at >= ` + nextOffset + ` AND (m.at > coalesce(k.handed_to, -1) OR s.due IS NOT NULL)`)
)

func scanDelivery(rows pgx.Rows, d *wire.Delivery, before ...any) error {
	err := rows.Scan(append(before, &d.Deliveries, &d.Failures, &d.LastError, &d.RetryAt, &d.LeaseExpiresAt, &d.Next, &d.Suspect)...)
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
func (s *Store) Deliveries(ctx context.Context, l *BrowseLane, offset int64) (map[string]wire.Delivery, error) {
	all := map[string]wire.Delivery{}
	_, err := s.queryIn(ctx, l.Life, "read deliveries", messageDeliveries, []any{l.ID, offset}, func(rows pgx.Rows) error {
		var group string
		var d wire.Delivery
		err := scanDelivery(rows, &d, &group)
		all[group] = d
		return err
	})
	return all, err
}
