package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// previewPartitions bounds the work of a preview: each partition takes up to four binary searches of its log.
const previewPartitions = 2000

// previewRetention applies the rules of trim_plan by offset, without reading every segment. A NULL cutoff turns a rule off.
var previewRetention = statement(`WITH cutoff AS (
    SELECT now() - nullif($3::bigint, 0) * interval '1 second' AS any_message, now() - nullif($4::bigint, 0) * interval '1 second' AS completed,
           now() - nullif($5::bigint, 0) * interval '1 second' AS waiting, now() - $7::bigint * interval '1 second' AS held
), due AS MATERIALIZED (
    SELECT p.id, p.log_start, queen.completed_upto(p.id) AS done,
           CASE WHEN $6::text = '' THEN p.last_offset ELSE greatest(queen.offset_before(p.id, c.held),
               (SELECT k.committed FROM queen.log_consumers k WHERE k.partition_id = p.id AND k.consumer_group = $6)) END AS released
      FROM cutoff c CROSS JOIN LATERAL (
        SELECT p.id, p.log_start, p.last_offset FROM queen.log_partitions p
         WHERE p.queue_id = (SELECT q.id FROM queen.queues q WHERE q.tenant_id = $1 AND q.id = $2)
           AND p.oldest_live_at < greatest(c.any_message, c.completed, c.waiting)
         ORDER BY p.oldest_live_at, p.id LIMIT $8) p
), reach AS MATERIALIZED (
    SELECT p.*, greatest(p.log_start - 1,
               CASE WHEN c.any_message IS NOT NULL THEN least(queen.offset_before(p.id, c.any_message), p.released) END,
               CASE WHEN c.completed IS NOT NULL AND p.done IS NOT NULL THEN least(queen.offset_before(p.id, c.completed), p.done, p.released) END,
               CASE WHEN c.waiting IS NOT NULL THEN queen.offset_before(p.id, c.waiting) END) AS upto
      FROM due p, cutoff c
)
SELECT coalesce(sum(greatest(s.last - p.log_start + 1, 0)), 0)::bigint,
       coalesce(sum(queen.count_unfinished(p.id, p.log_start, s.last + 1)), 0)::bigint, count(*) = $8
  FROM reach p LEFT JOIN LATERAL ( -- only whole segments are removed
    SELECT CASE WHEN s.end_offset <= p.upto THEN s.end_offset ELSE s.base_offset - 1 END AS last
      FROM queen.log_segments s WHERE s.partition_id = p.id AND s.base_offset <= p.upto ORDER BY s.base_offset DESC LIMIT 1) s ON true`)

// PreviewRetention counts the messages that retention would delete now if the queue had the given options. One read, no lock.
func (s *Store) PreviewRetention(ctx context.Context, q *Queue, o wire.QueueOptions) (p wire.RetentionPreview, err error) {
	if !o.RetentionEnabled {
		o.RetentionSeconds, o.CompletedRetentionSeconds = 0, 0
	}
	args := []any{
		q.Tenant, q.ID, max(o.RetentionSeconds, 0), max(o.CompletedRetentionSeconds, 0), max(o.MaxWaitTimeSeconds, 0),
		o.RetentionSinkHold, o.RetentionSinkHoldMaxSeconds, previewPartitions,
	}
	_, err = s.queryIn(ctx, q.Incarnation, "preview retention", previewRetention, args, func(rows pgx.Rows) error {
		return rows.Scan(&p.Messages, &p.Unfinished, &p.Partial)
	})
	return p, err
}
