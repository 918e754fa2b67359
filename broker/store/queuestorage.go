package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// maxSizedRows bounds the dead letters, and also the timers, whose sizes a storage report adds up.
const maxSizedRows = 100_000

// queueStorage reads partitions and cursors, but no segments. $3 is the group that retention waits for, reader or not.
var queueStorage = statement(`WITH queue AS MATERIALIZED (
    SELECT q.id, q.name, queen.queue_readers(q.id) AS readers FROM queen.queues q WHERE q.tenant_id = $1 AND q.id = $2
), stored AS MATERIALIZED (
    SELECT p.id, p.retained_bytes FROM queen.log_partitions p WHERE p.queue_id = (SELECT id FROM queue) AND p.oldest_live_at IS NOT NULL
), held AS MATERIALIZED (
    SELECT p.id, p.retained_bytes, r.consumer_group, n.messages,
           round(p.retained_bytes::numeric * n.messages / greatest(p.last_offset - p.log_start + 1, 1)) AS bytes
      FROM queue q, (SELECT id FROM stored ORDER BY retained_bytes DESC LIMIT $4) largest, queen.partition_row(largest.id) p,
   LATERAL (SELECT a.consumer_group, coalesce(min(a.committed), min(a.start)) AS committed
              FROM (SELECT k.consumer_group, k.committed, NULL::bigint AS start FROM queen.partition_cursors(p.id) k
                    UNION ALL SELECT s.consumer_group, NULL, s.committed FROM queen.reader_starts(q.readers, p) s
                               WHERE NOT EXISTS (SELECT FROM queen.log_consumers k
                                                  WHERE k.partition_id = p.id AND k.consumer_group = s.consumer_group OFFSET 0)
                    UNION ALL SELECT $3::text, NULL, -1 WHERE $3 <> '') a
             GROUP BY a.consumer_group) r,
   LATERAL (SELECT greatest(p.last_offset - greatest(r.committed, p.log_start - 1), 0) AS messages) n
), dead AS MATERIALIZED (
    SELECT count(*) AS sized, coalesce(sum(bytes), 0) AS bytes FROM (
        SELECT queen.dead_letter_bytes(d.payload, d.transaction_id, d.error, d.queue || d.partition_name || d.consumer_group) AS bytes
          FROM queen.log_dlq d WHERE d.tenant_id = $1 AND d.queue = (SELECT name FROM queue) LIMIT $5) d
), timers AS MATERIALIZED (
    SELECT count(*) AS sized, coalesce(sum(bytes), 0) AS bytes FROM (
        SELECT t.raw_bytes + queen.id_bytes(t.txn) AS bytes
          FROM queen.timers t WHERE t.tenant_id = $1 AND t.queue = (SELECT name FROM queue) LIMIT $5) t
)
SELECT queen.clamp_count(coalesce(sum(retained_bytes), 0)), count(*) > $4 OR $5 IN (SELECT sized FROM dead UNION SELECT sized FROM timers),
       (SELECT queen.clamp_count(bytes) FROM dead), (SELECT queen.clamp_count(bytes) FROM timers),
       (SELECT queen.clamp_count(coalesce(sum(c.bytes), 0)) FROM (SELECT min(retained_bytes - bytes) AS bytes FROM held GROUP BY id) c),
       (SELECT coalesce(json_agg(g), '[]') FROM (
            SELECT consumer_group AS group, queen.clamp_count(sum(bytes)) AS bytes, queen.clamp_count(sum(messages)) AS messages, count(*) AS partitions
              FROM held WHERE messages > 0 GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 100) g)
  FROM stored`)

// QueueStorage reports which groups keep completed retention from deleting a queue's messages, and the size of its dead
// letters and timers. One read, no lock.
func (s *Store) QueueStorage(ctx context.Context, q *Queue) (out wire.QueueStorage, err error) {
	if q.Options.RetentionEnabled {
		out.CompletedRetentionSeconds = q.Options.CompletedRetentionSeconds
	}
	args := []any{q.Tenant, q.ID, q.Options.RetentionSinkHold, previewPartitions, maxSizedRows}
	_, err = s.queryIn(ctx, q.Incarnation, "read storage by group", queueStorage, args, func(rows pgx.Rows) error {
		return rows.Scan(&out.RetainedBytes, &out.Partial, &out.DeadLetterBytes, &out.TimerBytes, &out.CompletedBytes, &out.HeldBy)
	})
	return out, err
}
