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
	listJobs = statement(`SELECT q.name, p.name, m.consumer_group, m.at, p.id, p.uid, g.base_offset, g.end_offset, g.created_at, g.raw_bytes, d.*
FROM (SELECT * FROM queen.list_jobs($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14) WITH ORDINALITY ORDER BY ordinality OFFSET $15) m
CROSS JOIN LATERAL queen.partition_row(m.partition_id) p CROSS JOIN LATERAL queen.queue_row(p.queue_id) q
JOIN LATERAL (
    SELECT * FROM queen.log_segments g WHERE g.partition_id = p.id AND g.base_offset <= m.at ORDER BY g.base_offset DESC LIMIT 1
) g ON g.end_offset >= m.at
LEFT JOIN LATERAL (
    SELECT * FROM queen.log_consumers k WHERE $2 <> 'waiting' AND k.partition_id = p.id AND k.consumer_group = m.consumer_group OFFSET 0
) k ON true` + spanAt + `
CROSS JOIN LATERAL (SELECT ` + deliveryColumns + `) d
ORDER BY m.ordinality`)

	queueGroups = statement(`SELECT r.consumer_group COLLATE "C" FROM unnest(queen.queue_readers($1)) r
UNION SELECT u.consumer_group FROM queen.unregistered_groups u WHERE u.queue_id = $1
UNION (SELECT k.consumer_group FROM queen.log_partitions p JOIN queen.log_consumers k ON k.partition_id = p.id
        WHERE $2 <> '' AND p.queue_id = $1 AND k.consumer_group = $2 LIMIT 1)
ORDER BY 1`)
)

// Jobs returns up to limit jobs after a position, skipping some, and the database incarnation of their partition ids. One read,
// no lock; its cost follows the page and the partitions that it passes, not the number of jobs.
func (s *Store) Jobs(ctx context.Context, tenant uuid.UUID, f joblist.Filter, after joblist.Position, limit, skip int) (page []joblist.Job, life Life, err error) {
	args := []any{
		tenant, f.State, optional(f.Queue), optional(f.Partition), optional(f.Group), optional(f.Namespace), optional(f.Task),
		optional(f.From), optional(f.Before), after.Queue, after.Partition, after.Group, after.Offset, limit + skip, skip,
	}
	life, err = s.queryIn(ctx, 0, "list jobs", listJobs, args, func(rows pgx.Rows) error {
		var j joblist.Job
		err := scanDelivery(rows, &j.Delivery, &j.Queue, &j.Partition, &j.Group, &j.Offset, &j.PartitionID, &j.PartitionUID,
			&j.Segment.Base, &j.Segment.End, &j.Segment.CreatedAt, &j.Segment.RawBytes)
		page = append(page, j)
		return err
	})
	return page, life, err
}

// QueueGroups returns the sorted names of the groups that read a queue. A group that only a seek has given cursors is
// certain to be among them only if it is the wanted one, which may be "".
func (s *Store) QueueGroups(ctx context.Context, q *Queue, wanted string) ([]string, error) {
	names := []string{}
	_, err := s.queryIn(ctx, q.Life, "list the groups of a queue", queueGroups, []any{q.ID, wanted}, func(rows pgx.Rows) error {
		var name string
		err := rows.Scan(&name)
		names = append(names, name)
		return err
	})
	return names, err
}

// offsetsWithBacklogStart numbers the offsets $3 of the partitions $2. waiting_from is the first offset that some group has not
// received, including a group without a cursor. It is computed once for each partition.
const offsetsWithBacklogStart = `SELECT p.id, unnest(g.offsets) AS at, unnest(g.numbers) AS n, b.waiting_from
FROM (SELECT m.id, array_agg(m.at) AS offsets, array_agg(m.n) AS numbers
        FROM unnest($2::bigint[], $3::bigint[]) WITH ORDINALITY AS m (id, at, n) GROUP BY m.id) g
CROSS JOIN LATERAL queen.partition_row(g.id) p
CROSS JOIN LATERAL (
    SELECT greatest(p.log_start, 1 + least(min(queen.last_delivered(k)), (
               SELECT min(s.committed) FROM queen.reader_starts(queen.queue_readers(p.queue_id), p) s
                WHERE s.consumer_group <> ALL (coalesce(array_agg(k.consumer_group), '{}'))))) AS waiting_from
      FROM queen.log_consumers k WHERE k.partition_id = p.id) b`

// Each branch of the union finds the groups in some states, and rank puts the worst first. No lock.
// Indexes: log_dlq_offset, replays_offset, log_consumers_pkey, log_spans_pkey.
var messageStates = statement(`SELECT m.n, w.state, w.consumer_group, w.attempts, w.failures, w.error, w.retry_at, w.id, w.failed_at, w.suspect,
    r.replayed_at, r.copy_partition, coalesce(r.copy_offset, 0), coalesce(r.dead_letter_id::text, '')
FROM (` + offsetsWithBacklogStart + `) m
LEFT JOIN LATERAL (
    SELECT * FROM (SELECT * FROM queen.replays r WHERE r.partition_id = m.id AND r.offset_ = m.at OFFSET 0) r
     WHERE r.tenant_id = $1 ORDER BY r.seq DESC LIMIT 1) r ON true
CROSS JOIN LATERAL (
    SELECT 1 AS rank, 'dead' AS state, d.consumer_group, d.retry_count::bigint + 1 AS attempts, d.retry_count::bigint + 1 AS failures,
           queen.cut_text(d.error, 1024) AS error, NULL::timestamptz AS retry_at, d.id, d.failed_at, false AS suspect
      FROM (SELECT * FROM queen.log_dlq d WHERE d.partition_id = m.id AND d.offset_ = m.at OFFSET 0) d WHERE d.tenant_id = $1
    UNION ALL
    SELECT 2, CASE WHEN s.deliveries = 0 THEN 'waiting' WHEN d.leased_until IS NULL THEN 'retrying' ELSE 'running' END, k.consumer_group, d.deliveries, d.failures,
           d.last_error, d.retry_at, NULL, NULL, d.suspect
      FROM queen.log_consumers k CROSS JOIN LATERAL queen.partition_row(k.partition_id) p` + spanAt + `
     CROSS JOIN LATERAL (SELECT ` + deliveryColumns + `) d
     WHERE k.partition_id = m.id AND m.at > k.committed AND m.at <= queen.last_delivered(k) AND m.at >= p.log_start
       AND (k.handed_to IS NULL OR s.due IS NOT NULL)
    UNION ALL
    SELECT 3, 'replayed', r.consumer_group, r.retry_count::bigint + 1, r.retry_count::bigint + 1, r.error, NULL, NULL, r.failed_at, false
     WHERE r.seq IS NOT NULL
    UNION ALL
    SELECT 4, 'cancelled', k.consumer_group, 0, 0, NULL, NULL, NULL, NULL, false FROM queen.log_consumers k
     WHERE k.partition_id = m.id AND k.cancels > 0 AND queen.is_cancelled(k, m.at)
    UNION ALL
    SELECT 5, 'waiting', NULL, 0, 0, NULL, NULL, NULL, NULL, false WHERE m.at >= m.waiting_from
    ORDER BY rank, failed_at DESC, failures DESC, state, attempts DESC, consumer_group LIMIT 1) w`)

// MessageStates returns the state of the message at each range's Low, in the group that has fared worst. It is zero for a
// completed message. A replay's copy has only its partition id, offset and transaction id.
func (s *Store) MessageStates(ctx context.Context, tenant uuid.UUID, known Life, at []OffsetRange) ([]wire.JobState, error) {
	ids, offsets, _ := splitRanges(at)
	states := make([]wire.JobState, len(at))
	_, err := s.queryIn(ctx, known, "read message states", messageStates, []any{tenant, ids, offsets}, func(rows pgx.Rows) error {
		var n int
		var j wire.JobState
		var replayed *time.Time
		var c wire.JobCopy
		var partition *uuid.UUID
		var deadLetter string
		if err := rows.Scan(&n, &j.State, &j.Group, &j.Attempts, &j.Failures, &j.LastError, &j.RetryAt, &j.DeadLetterID, &j.FailedAt,
			&j.Suspect, &replayed, &partition, &c.Offset, &deadLetter); err != nil {
			return err
		}
		j.RetryAt, j.FailedAt = inMillis(j.RetryAt), inMillis(j.FailedAt)
		if replayed != nil {
			c.PartitionID, c.TransactionID = *partition, LetterPrefix+deadLetter
			j.Replay = &wire.JobReplay{ReplayedAt: *inMillis(replayed), Copy: &c}
		}
		states[n-1] = j
		return nil
	})
	return states, err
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
