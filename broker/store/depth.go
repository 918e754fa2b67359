package store

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// An unknown group counts as one that starts with the log. A queue without partitions has one row, for the conflation.
// LIMIT 1 skips the second branch if there is a cursor, and keeps the planner from reading the cursors of the whole cell.
//
// The due jobs come from the rows that the counts need anyway, because a function call per partition multiplies the cost. Only a
// push within the queue's delay ($5) or window ($6) adds a lookup, for the next job to deliver.
var queueDepth = statement(`SELECT coalesce(r.conflation, false), p.name,
    coalesce(c.pending, 0), coalesce(c.running, 0), coalesce(c.retrying, 0), coalesce(c.leases, 0),
    CASE WHEN c.held THEN 0
         WHEN coalesce(p.last_created_at > (SELECT now() - nullif(greatest($5::integer, $6::integer), 0) * interval '1 s'), false)
              AND (SELECT pushed.at + greatest($5, CASE WHEN p.last_offset - c.next + 1 < $7::bigint THEN $6 END) * interval '1 s' > now()
                     FROM queen.pushed_at(p, c.next) pushed)
         THEN least(c.pending, coalesce(c.unfinished, 0)) - c.later
         ELSE least(c.pending, queen.max_unfinished()) - coalesce(c.later, 0) END
FROM (SELECT coalesce(array_agg(r), ARRAY[ROW($4::text, NULL, NULL, NULL, NULL)::queen.reader]) AS readers
        FROM unnest(queen.queue_readers($1)) r WHERE r.consumer_group = $4::text) g
LEFT JOIN queen.group_registrations r ON r.tenant_id = $2 AND r.queue = $3 AND r.consumer_group = $4
LEFT JOIN queen.log_partitions p ON p.queue_id = $1 AND (SELECT queen.owns_queue($2, $1))
LEFT JOIN LATERAL (
    SELECT c.pending, c.running, c.retrying, c.leases, greatest(c.first_pending, k.handed_to + 1) AS next, k.unfinished,
           k.retry_at > now() AND (k.handed_to IS NOT NULL OR NOT $8::boolean) AS held,
           CASE WHEN k.next_retry > now() AND k.leases = c.leases THEN c.retrying ELSE 0 END AS later -- an expired lease is due
      FROM queen.log_consumers k, queen.own_job_counts(k, p, k.consumer_group, p.log_start) c
     WHERE k.partition_id = p.id AND k.consumer_group = $4
    UNION ALL
    SELECT c.pending, 0, 0, 0, c.first_pending, 0, false, 0 FROM queen.group_counts(g.readers, NULL, p) c
    LIMIT 1) c ON true
ORDER BY p.name`)

// All pending jobs count as due, because the slowest group may wait for a retry while another could run.
var slowestDepth = statement(`SELECT false, p.name, c.pending, c.slowest_running, c.slowest_retrying, 0::bigint, c.pending
FROM ` + partitionsOfQueue + ` ORDER BY p.name`)

// PartitionDepth is what a group has to read in a partition.
type PartitionDepth struct {
	Partition  string
	Pending    int64
	Processing int64 // leased now, at most Pending
	Retrying   int64 // pending, delivered before and not leased
	Leases     int64 // live ones; 0 for the slowest reader

	// Due is Pending without the jobs that wait for a hold, a retry, or the queue's delay or window. It can be too high: if one retry
	// is due, all count, and so do all undelivered jobs if the first is old enough.
	Due int64
}

// EachDepth calls each with what a group has to read in each partition of a queue, by name, and reports whether the group conflates.
// The group "" stands for the slowest reader of each partition. windowFull is the number of messages that end a queue's window,
// and affects only Due. One read, no lock. each must not block.
func (s *Store) EachDepth(
	ctx context.Context, q *Queue, group string, windowFull int, each func(PartitionDepth),
) (conflation bool, err error) {
	o := &q.Options
	sql, args := queueDepth, []any{q.ID, q.Tenant, q.Name, group, o.DelayedProcessing, o.WindowBuffer, windowFull, o.Unordered}
	if group == "" {
		sql, args = slowestDepth, args[:2]
	}
	var name *string
	var d PartitionDepth
	columns := []any{&conflation, &name, &d.Pending, &d.Processing, &d.Retrying, &d.Leases, &d.Due}
	_, err = s.queryIn(ctx, q.Incarnation, "queue depth", sql, args, func(rows pgx.Rows) error {
		if err := rows.Scan(columns...); err != nil || name == nil {
			return err
		}
		d.Partition = *name
		each(d)
		return nil
	})
	return conflation, err
}
