package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/joblist"
	"github.com/queengate/queengate/wire"
)

// No lock. Indexes: those of the partitions, cursors, spans and segments by their keys.
var (
	listJobs = statement(`SELECT q.name, p.name, m.consumer_group, m.at, p.id, p.uid,
    g.base_offset, g.end_offset, g.created_at, g.raw_bytes, d.*,
    EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = p.queue_id AND z.consumer_group = m.consumer_group OFFSET 0)
FROM (SELECT * FROM queen.list_jobs(
	p_tenant => $1, p_state => $2, p_queue => $3, p_partition => $4, p_group => $5, p_namespace => $6, p_task => $7, p_from => $8,
	p_before => $9, a_queue => $10, a_partition => $11, a_group => $12, a_offset => $13,
	p_limit => $14) WITH ORDINALITY ORDER BY ordinality OFFSET $15) m
CROSS JOIN LATERAL queen.partition_row(m.partition_id) p CROSS JOIN LATERAL queen.queue_row(p.queue_id) q
JOIN LATERAL (
    SELECT * FROM queen.log_segments g WHERE g.partition_id = p.id AND g.base_offset <= m.at ORDER BY g.base_offset DESC LIMIT 1
) g ON g.end_offset >= m.at
LEFT JOIN LATERAL (
    SELECT k FROM queen.log_consumers k WHERE $2 <> 'waiting' AND k.partition_id = p.id AND k.consumer_group = m.consumer_group OFFSET 0
) c ON true, queen.job_delivery(c.k, p.log_start, m.at) d
ORDER BY m.ordinality`)

	queueGroups = statement(`SELECT * FROM (SELECT r.consumer_group COLLATE "C" FROM unnest(queen.queue_readers($1)) r
UNION SELECT u.consumer_group FROM queen.unregistered_groups u WHERE u.queue_id = $1
UNION (SELECT k.consumer_group FROM queen.log_partitions p JOIN queen.log_consumers k ON k.partition_id = p.id
        WHERE $2 <> '' AND p.queue_id = $1 AND k.consumer_group = $2 LIMIT 1)) g
WHERE queen.owns_queue($3, $1) ORDER BY 1`)
)

// Jobs returns up to limit jobs after a position, skipping some, and the database incarnation of their partition ids. One read,
// no lock; its cost follows the page and the partitions that it passes, not the number of jobs.
func (s *Store) Jobs(
	ctx context.Context, tenant uuid.UUID, f joblist.Filter, after joblist.Position, limit, skip int,
) (page []joblist.Job, incarnation Incarnation, err error) {
	args := []any{
		tenant, f.State, optional(f.Queue), optional(f.Partition), optional(f.Group), optional(f.Namespace), optional(f.Task),
		optional(f.From), optional(f.Before), after.Queue, after.Partition, after.Group, after.Offset, limit + skip, skip,
	}
	incarnation, err = s.queryIn(ctx, 0, "list jobs", listJobs, args, func(rows pgx.Rows) error {
		var j joblist.Job
		err := scanDelivery(rows, &j.Delivery, &j.Queue, &j.Partition, &j.Group, &j.Offset, &j.PartitionID, &j.PartitionUID,
			&j.Segment.Base, &j.Segment.End, &j.Segment.CreatedAt, &j.Segment.RawBytes)
		page = append(page, j)
		return err
	})
	return page, incarnation, err
}

// QueueGroups returns the sorted names of the groups that read a queue. A group that only a seek has given cursors is
// certain to be among them only if it is the wanted one, which may be "".
func (s *Store) QueueGroups(ctx context.Context, q *Queue, wanted string) ([]string, error) {
	names := []string{}
	args := []any{q.ID, wanted, q.Tenant}
	_, err := s.queryIn(ctx, q.Incarnation, "list the groups of a queue", queueGroups, args, func(rows pgx.Rows) error {
		var name string
		err := rows.Scan(&name)
		names = append(names, name)
		return err
	})
	return names, err
}

var (
	delayedJobs = statement(`SELECT * FROM queen.delayed_jobs(
		p_tenant => $1, p_queue => $2, p_partition => $3, p_after_queue => $4, p_after_time => $5, p_after_arrival => $6, p_after_key => $7,
		p_limit => $8, p_bytes => $9, p_payloads => $10)`)
	countDelayedJobs = statement(`SELECT queen.count_delayed_jobs($1, $2, $3, $4)`)
	jobWaits         = statement(`SELECT * FROM queen.delivery_waits($1, $2, $3) WHERE queen.owns_queue($4, $1)`)
)

// DelayedJobs returns a page of pending timers, and whether more follow.
func (s *Store) DelayedJobs(ctx context.Context, tenant uuid.UUID, p joblist.DelayedPage) (page []joblist.Delayed, more bool, err error) {
	args := []any{tenant, optional(p.Queue), optional(p.Partition), p.After.Queue, p.After.DeliverAt, p.After.Arrival, p.After.Key, p.Limit, p.MaxBytes, p.Payloads}
	err = s.query(ctx, "list delayed jobs", delayedJobs, args, func(rows pgx.Rows) error {
		var d joblist.Delayed
		err := rows.Scan(&d.Queue, &d.DeliverAt, &d.Key, &d.Partition, &d.PartitionID, &d.PartitionUID,
			&d.ID, &d.TransactionID, &d.CreatedAt, &d.Payload, &d.Encrypted, &more, &d.Arrival)
		page = append(page, d)
		return err
	})
	return page, more, err
}

// CountDelayedJobs counts pending timers, up to limit. queue may be empty, and then so must partition.
func (s *Store) CountDelayedJobs(ctx context.Context, tenant uuid.UUID, queue, partition string, limit int) (n int64, err error) {
	err = s.query(ctx, "count delayed jobs", countDelayedJobs, []any{tenant, optional(queue), optional(partition), limit},
		func(rows pgx.Rows) error { return rows.Scan(&n) })
	return n, err
}

// JobWaits returns the options and holds that keep a group from getting its due jobs, in one partition or ("") in all. It reads each once.
func (s *Store) JobWaits(ctx context.Context, q *Queue, group, partition string) (waits []wire.JobWait, err error) {
	if !q.Options.Unordered {
		return nil, nil
	}
	args := []any{q.ID, group, optional(partition), q.Tenant}
	_, err = s.queryIn(ctx, q.Incarnation, "find why jobs wait", jobWaits, args, func(rows pgx.Rows) error {
		var w wire.JobWait
		err := rows.Scan(&w.Reason, &w.Limit, &w.Partitions, &w.Until)
		w.Until = inMillis(w.Until)
		waits = append(waits, w)
		return err
	})
	return waits, err
}

// jobRanges reads the ranges of all readers, and adds the latest dead letter and replay of each offset. No lock.
// Indexes: those of queen.job_ranges, log_dlq_offset, replays_offset.
var jobRanges = statement(`SELECT w.n - 1, r.last_offset < p.log_start, r.*
FROM unnest(queen.owned_partitions($1, $2), $3::bigint[], $4::bigint[]) WITH ORDINALITY AS w (id, low, high, n),
     queen.partition_row(w.id) p, LATERAL (
    SELECT coalesce(g.consumer_group, '') COLLATE "C", r.*, NULL::uuid AS dead_letter, NULL::timestamptz AS failed_at,
           NULL::timestamptz AS replayed_at, NULL::uuid AS copy_partition, 0 AS copy_offset
      FROM queen.reader_cursors(w.id) g, queen.job_ranges(g.k, greatest(w.low, g.low), w.high, $5) r
    UNION ALL
    (SELECT DISTINCT ON (d.offset_) d.consumer_group, d.offset_, d.offset_, 'dead', d.retry_count + 1::bigint, d.retry_count + 1::bigint,
            queen.cut_text(d.error, 1024), NULL::timestamptz, NULL::timestamptz, false, d.id, d.failed_at, NULL::timestamptz, NULL::uuid, 0
       FROM (SELECT * FROM queen.log_dlq d WHERE d.partition_id = w.id AND d.offset_ BETWEEN w.low AND w.high OFFSET 0) d
      WHERE d.tenant_id = $1 AND ($5 IS NULL OR $5 = 'dead') ORDER BY d.offset_, d.failed_at DESC)
    UNION ALL
    (SELECT DISTINCT ON (r.offset_) r.consumer_group, r.offset_, r.offset_, 'replayed', r.retry_count + 1::bigint, r.retry_count + 1::bigint,
            r.error, NULL::timestamptz, NULL::timestamptz, false, r.dead_letter_id, r.failed_at, r.replayed_at, r.copy_partition, r.copy_offset
       FROM (SELECT * FROM queen.replays r WHERE r.partition_id = w.id AND r.offset_ BETWEEN w.low AND w.high OFFSET 0) r
      WHERE r.tenant_id = $1 AND ($5 IS NULL OR $5 = 'replayed') ORDER BY r.offset_, r.seq DESC)) r`)

// EachJobRange calls each for every group's ranges within the windows, in no order. A state other than "" selects only its ranges.
// A replay's copy has only its partition id, offset and transaction id. each must not block.
func (s *Store) EachJobRange(ctx context.Context, tenant uuid.UUID, known Incarnation, windows []OffsetRange,
	state string, each func(window int, r *joblist.Range),
) error {
	ids, lows, highs := splitRanges(windows)
	_, err := s.queryIn(ctx, known, "read message states", jobRanges, []any{tenant, ids, lows, highs, optional(state)}, func(rows pgx.Rows) error {
		var window int
		var r joblist.Range
		var leased, replayed *time.Time
		var copyPartition *uuid.UUID
		var copyOffset int64
		j := &r.Job
		if err := rows.Scan(&window, &r.Removed, &r.Group, &r.First, &r.Last, &j.State, &j.Attempts, &j.Failures, &j.LastError, &j.RetryAt,
			&leased, &j.Suspect, &j.DeadLetterID, &j.FailedAt, &replayed, &copyPartition, &copyOffset); err != nil {
			return err
		}
		r.LeasedUntil, j.RetryAt, j.FailedAt = orZero(leased), inMillis(j.RetryAt), inMillis(j.FailedAt)
		if replayed != nil {
			c := &wire.JobCopy{PartitionID: *copyPartition, Offset: copyOffset, TransactionID: LetterPrefix + j.DeadLetterID.String()}
			j.Replay, j.DeadLetterID = &wire.JobReplay{Group: r.Group, ReplayedAt: *inMillis(replayed), Copy: c}, nil
		}
		each(window, &r)
		return nil
	})
	return err
}

// Indexes: replays_transaction, replays_message, log_dlq_offset.
var removedReplays = statement(`SELECT DISTINCT r.message_id, coalesce(r.transaction_id, ''), q.name, p.name, p.uid, r.offset_, r.created_at
FROM (SELECT * FROM queen.replays r WHERE r.tenant_id = $1 AND r.transaction_id = $2
      UNION ALL SELECT * FROM queen.replays r WHERE r.tenant_id = $1 AND r.message_id = $3) r
CROSS JOIN LATERAL queen.partition_row(r.partition_id) p CROSS JOIN LATERAL queen.queue_row(p.queue_id) q
WHERE q.tenant_id = $1 AND r.offset_ < p.log_start AND r.message_id IS NOT NULL
  AND ($4::text IS NULL OR q.name = $4) AND ($5::text IS NULL OR p.name = $5) AND r.created_at >= $6 AND r.created_at < $7
  AND NOT EXISTS (SELECT FROM queen.log_dlq d WHERE d.partition_id = p.id AND d.offset_ = r.offset_ OFFSET 0)
ORDER BY r.created_at DESC, r.message_id LIMIT $8 OFFSET $9`)

// RemovedReplays returns the replayed messages with one of the ids that neither the log nor a dead letter still has, newest first.
func (s *Store) RemovedReplays(ctx context.Context, tenant uuid.UUID, f BrowseFilter, transactionID string, messageID uuid.UUID, page wire.Page) (found []wire.SearchMatch, err error) {
	args := []any{
		tenant, optional(storable(transactionID)), optional(messageID), optional(f.Queue), optional(f.Partition), f.From, f.Before, page.Limit, page.Offset,
	}
	err = s.query(ctx, "search replays", removedReplays, args, func(rows pgx.Rows) error {
		var m wire.SearchMatch
		err := rows.Scan(&m.ID, &m.TransactionID, &m.Queue, &m.Partition, &m.PartitionID, &m.Offset, &m.CreatedAt)
		m.CreatedAt = *inMillis(&m.CreatedAt)
		found = append(found, m)
		return err
	})
	return found, err
}
