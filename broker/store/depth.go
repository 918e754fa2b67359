package store

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// runnableJobs is the number of runnable jobs of a cursor, which may be NULL. It needs the cursor's counts as c, its partition as p,
// its queue as q, and the windowFull of EachDepth as $3.
func runnableJobs(cursor string) string {
	return `CASE WHEN $3::bigint > 0 AND c.pending > 0
    THEN (SELECT n.jobs FROM queen.runnable_jobs(q, p, ` + cursor + `, c.first_pending, c.pending, c.running, $3) n) ELSE 0 END`
}

// An unknown group counts as one that starts with the log. A queue without partitions has one row, for the conflation.
// OFFSET 0 keeps the planner from reading the cursors of the whole cell, and from computing a count once for each use.
var queueDepth = statement(`SELECT coalesce(r.conflation, false), p.name, coalesce(c.pending, unread.pending),
    coalesce(c.running, 0), coalesce(c.retrying, 0), CASE WHEN z.queue_id IS NULL THEN coalesce(c.runnable, unread.runnable) ELSE 0 END
FROM (SELECT coalesce(array_agg(r), ARRAY[ROW($4::text, NULL, NULL, NULL, NULL)::queen.reader]) AS readers
        FROM unnest(queen.queue_readers($1)) r WHERE r.consumer_group = $4::text) g
LEFT JOIN queen.queue_row($1) q ON true
LEFT JOIN queen.group_registrations r ON r.tenant_id = $2 AND r.queue = $5 AND r.consumer_group = $4
LEFT JOIN queen.paused_groups z ON z.queue_id = $1 AND z.consumer_group = $4
LEFT JOIN queen.log_partitions p ON p.queue_id = $1 AND (SELECT queen.owns_queue($2, $1))
LEFT JOIN LATERAL (
    SELECT c.*, ` + runnableJobs("k") + ` AS runnable
      FROM queen.log_consumers k, LATERAL (SELECT * FROM queen.own_job_counts(k, p, k.consumer_group, p.log_start) OFFSET 0) c
     WHERE k.partition_id = p.id AND k.consumer_group = $4 OFFSET 0) c ON true
LEFT JOIN LATERAL (
    SELECT c.pending, ` + runnableJobs("NULL") + ` AS runnable
      FROM (SELECT * FROM queen.group_counts(g.readers, NULL, p) WHERE c.pending IS NULL OFFSET 0) c OFFSET 0) unread ON true
ORDER BY p.name`)

// Its runnable jobs are those of the group that has the most, which need not be the slowest one.
var slowestDepth = statement(`SELECT false, p.name, c.pending, c.slowest_running, c.slowest_retrying,
    CASE WHEN $3::bigint = 0 OR c.pending = 0 THEN 0 ELSE (
    SELECT coalesce(max(` + runnableJobs("k") + `), 0)
      FROM (SELECT k.consumer_group FROM queen.log_consumers k WHERE k.partition_id = p.id
             UNION SELECT r.consumer_group FROM unnest(rd.readers) r) g (name)
      LEFT JOIN LATERAL (
            SELECT k FROM queen.log_consumers k WHERE k.partition_id = p.id AND k.consumer_group = g.name OFFSET 0) own ON true,
      LATERAL (SELECT array_agg(r) FROM unnest(rd.readers) r WHERE r.consumer_group = g.name) its (readers),
      LATERAL (SELECT * FROM queen.group_counts(its.readers, k, p) OFFSET 0) c
     WHERE NOT EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = q.id AND z.consumer_group = g.name OFFSET 0)) END
FROM queen.queue_row($1) q, ` + partitionsOfQueue + ` ORDER BY p.name`)

// PartitionDepth is what a group has to read in a partition.
type PartitionDepth struct {
	Partition  string
	Pending    int64
	Processing int64 // leased now, at most Pending
	Retrying   int64 // pending, delivered before and not leased
	Runnable   int64 // jobs that workers are running or could start; at most 1 on an ordered queue
}

// EachDepth calls each with what a group has to read in each partition of a queue, by name, and reports whether the group conflates.
// The group "" stands for the slowest reader of each partition. windowFull is the number of messages that end a queue's window;
// with 0, Runnable is not computed. One read, no lock. each must not block.
func (s *Store) EachDepth(
	ctx context.Context, q *Queue, group string, windowFull int, each func(PartitionDepth),
) (conflation bool, err error) {
	sql, args := queueDepth, []any{q.ID, q.Tenant, windowFull, group, q.Name}
	if group == "" {
		sql, args = slowestDepth, args[:3]
	}
	_, err = s.queryIn(ctx, q.Incarnation, "queue depth", sql, args, func(rows pgx.Rows) error {
		var name *string
		var d PartitionDepth
		if err := rows.Scan(&conflation, &name, &d.Pending, &d.Processing, &d.Retrying, &d.Runnable); err != nil || name == nil {
			return err
		}
		d.Partition = *name
		each(d)
		return nil
	})
	return conflation, err
}
