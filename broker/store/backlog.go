package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// allQueues is the queue_uid of a tenant's total. Every sample writes that row, so it also records when the last one was taken.
const allQueues = `'00000000-0000-0000-0000-000000000000'::uuid`

// latestBacklog selects the newest row of the history that meets a condition. Index: backlog_history_pkey.
func latestBacklog(where string) string {
	return `(SELECT h.bucket, h.pending, h.processing FROM queen.backlog_history h WHERE ` + where + ` ORDER BY h.bucket DESC LIMIT 1)`
}

// backlogsDueAmong selects the tenants to sample from a relation with the columns tenant_id and queue_count.
//
// Without traffic or a moved cursor, a backlog can only shrink, through retention or deletion. A sample reads every
// partition, so without a sign of either, a large tenant waits a tenth of a second per partition, and at most a day.
func backlogsDueAmong(tenants string) string {
	return `SELECT t.tenant_id FROM ` + tenants + ` t
LEFT JOIN LATERAL ` + latestBacklog(`h.tenant_id = t.tenant_id AND h.queue_uid = `+allQueues) + ` s ON true
WHERE t.queue_count > 0 AND s.bucket IS NULL OR s.bucket <= now() - interval '1 minute' AND (
    s.pending > 0 AND s.bucket <= now() - interval '15 minutes' AND (
        s.processing > 0
        OR s.bucket <= now() - (SELECT least(abs(sum(q.partition_count)), 864000) * interval '0.1 second'
                                  FROM queen.queues q WHERE q.tenant_id = t.tenant_id)
        OR EXISTS (SELECT FROM queen.retention_history h WHERE h.tenant_id = t.tenant_id AND h.at >= s.bucket)
        OR EXISTS (SELECT FROM queen.cursor_moves m WHERE m.tenant_id = t.tenant_id AND m.moved_at >= s.bucket))
    OR EXISTS (SELECT FROM queen.queue_metrics m WHERE m.tenant_id = t.tenant_id AND m.bucket >= s.bucket
        AND greatest(m.push_messages, m.pop_messages, m.ack_requests) > 0)
    OR t.tenant_id IN (SELECT m.tenant_id FROM queen.cursor_moves m WHERE m.moved_at > now() - interval '2 minutes'))
ORDER BY s.bucket NULLS FIRST`
}

var (
	backlogsDue = statement(backlogsDueAmong(`queen.tenants`))

	// Indexes: queue_metrics_age, cursor_moves_moved_at, backlog_history_age.
	recentBacklogsDue = statement(backlogsDueAmong(`(SELECT found.* FROM (
    SELECT m.tenant_id FROM queen.queue_metrics m
    WHERE m.bucket BETWEEN now() - interval '3 minutes' AND now() + interval '1 day' AND greatest(m.push_messages, m.pop_messages, m.ack_requests) > 0
    UNION
    SELECT m.tenant_id FROM queen.cursor_moves m WHERE m.moved_at > now() - interval '2 minutes'
    UNION
    SELECT h.tenant_id FROM queen.backlog_history h
    WHERE h.bucket BETWEEN now() - interval '17 minutes' AND now() - interval '15 minutes' AND h.pending > 0) c
CROSS JOIN LATERAL (SELECT x.tenant_id, x.queue_count FROM queen.tenants x WHERE x.tenant_id = c.tenant_id LIMIT 1) found)`))

	// A queue gets a row when its figures change, and daily while they are not zero, so that expiry leaves the current one.
	// The advisory lock keeps a second broker from counting the same tenant, and from waiting for the first one's rows.
	sampleBacklog = statement(`WITH turn AS MATERIALIZED (
    SELECT minute FROM date_bin('1 minute', now(), timestamptz '2000-01-01 00:00:00+00') minute
    WHERE NOT EXISTS (SELECT FROM queen.backlog_history h WHERE h.tenant_id = $1 AND h.queue_uid = ` + allQueues + ` AND h.bucket = minute)
      AND EXISTS (SELECT FROM queen.tenants t WHERE t.tenant_id = $1)
      AND pg_try_advisory_xact_lock(hashtextextended('queen backlog ' || $1::uuid, 0))
), counted AS MATERIALIZED (
    SELECT q.uid, s.pending, s.processing FROM queen.queues q` + queueReaders + ` CROSS JOIN LATERAL (
        SELECT coalesce(sum(c.pending), 0) AS pending, coalesce(sum(c.processing), 0) AS processing
        FROM queen.log_partitions p` + partitionCounts + ` WHERE p.queue_id = q.id) s
    WHERE q.tenant_id = $1 AND EXISTS (SELECT FROM turn)
), written AS (
    INSERT INTO queen.backlog_history (tenant_id, queue_uid, bucket, pending, processing)
    SELECT $1, c.uid, turn.minute, c.pending, c.processing FROM turn, counted c
    LEFT JOIN LATERAL ` + latestBacklog(`h.tenant_id = $1 AND h.queue_uid = c.uid`) + ` s ON true
    WHERE (c.pending, c.processing) <> (coalesce(s.pending, 0), coalesce(s.processing, 0))
       OR c.pending > 0 AND s.bucket < now() - interval '1 day'
    UNION ALL
    SELECT $1, ` + allQueues + `, turn.minute, s.pending, s.processing
    FROM turn, (SELECT coalesce(sum(pending), 0) AS pending, coalesce(sum(processing), 0) AS processing FROM counted) s
    ON CONFLICT DO NOTHING RETURNING 1
) SELECT count(*) FROM written`)

	// A bucket shows its highest sample or, without any, the one before it. Buckets before the tenant's first sample are left out.
	backlogHistory = statement(`SELECT b.at, coalesce(peak.pending, s.pending, 0), coalesce(peak.processing, s.processing, 0)
FROM generate_series(date_bin($1::interval, $2::timestamptz, timestamptz '2000-01-01 00:00:00+00'), least($3::timestamptz, now()), $1) b (at)
CROSS JOIN LATERAL (
    SELECT max(h.pending) AS pending, max(h.processing) AS processing FROM queen.backlog_history h
    WHERE h.tenant_id = $4 AND h.queue_uid = $5 AND h.bucket >= b.at AND h.bucket < b.at + $1) peak
LEFT JOIN LATERAL ` + latestBacklog(`h.tenant_id = $4 AND h.queue_uid = $5 AND h.bucket < b.at`) + ` s ON true
WHERE b.at + $1 > (SELECT min(h.bucket) FROM queen.backlog_history h WHERE h.tenant_id = $4 AND h.queue_uid = ` + allQueues + `)
ORDER BY b.at`)
)

// BacklogsDue returns the tenants whose backlog may have changed since its last sample, the longest unsampled first.
func (s *Store) BacklogsDue(ctx context.Context) (tenants []uuid.UUID, err error) {
	return s.findBacklogs(ctx, backlogsDue)
}

// RecentBacklogsDue is BacklogsDue for the tenants that had traffic, moved a cursor or reached their periodic sample in the last
// two minutes. It reads nothing about the others.
func (s *Store) RecentBacklogsDue(ctx context.Context) (tenants []uuid.UUID, err error) {
	return s.findBacklogs(ctx, recentBacklogsDue)
}

func (s *Store) findBacklogs(ctx context.Context, sql string) (tenants []uuid.UUID, err error) {
	err = s.query(ctx, "find backlogs to sample", sql, nil, func(rows pgx.Rows) error {
		var tenant uuid.UUID
		err := rows.Scan(&tenant)
		tenants = append(tenants, tenant)
		return err
	})
	return tenants, err
}

// SampleBacklog stores the tenant's backlog, unless this minute has a sample. Its cost follows the tenant's cursors.
func (s *Store) SampleBacklog(ctx context.Context, tenant uuid.UUID) error {
	return s.commit(ctx, "sample backlog", sampleBacklog, []any{tenant}, []any{new(int64)})
}

// BacklogHistory returns a point per bucket for the queue with this UID, or for all queues with uuid.Nil.
func (s *Store) BacklogHistory(ctx context.Context, tenant, queue uuid.UUID, span Span) ([]wire.BacklogPoint, error) {
	points := []wire.BacklogPoint{}
	err := s.query(ctx, "read backlog history", backlogHistory, []any{span.Width, span.From, span.To, tenant, queue}, func(rows pgx.Rows) error {
		var p wire.BacklogPoint
		err := rows.Scan(&p.Bucket, &p.Pending, &p.Processing)
		p.Bucket = p.Bucket.UTC()
		points = append(points, p)
		return err
	})
	return points, err
}
