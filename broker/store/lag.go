package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// secondsSince is the age of a time in whole seconds, and 0 for NULL.
func secondsSince(at string) string {
	return `coalesce(greatest(floor(extract(epoch FROM clock_timestamp() - ` + at + `)), 0), 0)::bigint`
}

// groupsOnQueues has a row g for each group on each queue, with its registration r and its queue q, if they exist. g.readers are
// the group's entries in queen.queue_readers. The default group chooses no subscription, so its r is left out. $1 is the tenant, $2 a
// group or NULL for all.
//
// No lock. Indexes: group_registrations_pkey, queues (tenant_id, name), log_partitions (queue_id, name), log_consumers_pkey.
const groupsOnQueues = `(
    SELECT g.queue, g.consumer_group, array_remove(array_agg(g.reader), NULL) AS readers FROM (
        SELECT q.name, r.consumer_group, r FROM queen.queues q, unnest(queen.queue_readers(q.id)) r WHERE q.tenant_id = $1
        UNION ALL -- the queue may not exist yet
        SELECT r.queue, r.consumer_group, NULL FROM queen.group_registrations r
         WHERE r.tenant_id = $1 AND r.consumer_group <> '` + wire.QueueModeGroup + `'
        UNION ALL
        SELECT q.name, k.consumer_group, NULL FROM queen.queues q CROSS JOIN LATERAL (
            SELECT DISTINCT k.consumer_group FROM queen.log_partitions p JOIN queen.log_consumers k ON k.partition_id = p.id
             WHERE p.queue_id = q.id AND ($2::text IS NULL OR k.consumer_group = $2)) k
         WHERE q.tenant_id = $1) g (queue, consumer_group, reader)
     WHERE $2::text IS NULL OR g.consumer_group = $2 GROUP BY 1, 2
) g
LEFT JOIN queen.group_registrations r
       ON r.tenant_id = $1 AND r.queue = g.queue AND r.consumer_group = nullif(g.consumer_group, '` + wire.QueueModeGroup + `')
LEFT JOIN queen.queues q ON q.tenant_id = $1 AND q.name = g.queue`

// laneRows is what the group g has to read in q: one row per partition. OFFSET 0 keeps the planner from repeating the expressions
// for each use.
const laneRows = `(
    SELECT p.uid, p.name AS partition, k.committed IS NOT NULL AS has_cursor, coalesce(k.total_consumed, 0) AS consumed,
           c.*, s.*, oldest.at AS since, t.limited_until, t.held_until
      FROM queen.log_partitions p
      LEFT JOIN queen.log_consumers k ON k.partition_id = p.id AND k.consumer_group = g.consumer_group,
           queen.group_counts(g.readers, k, p) c, queen.cursor_summary(k, p) s, queen.pushed_at(p, c.first_pending) oldest,
           queen.cursor_throttle(k, p.last_offset, q.rate_limit) t
     WHERE p.queue_id = q.id OFFSET 0
) l`

var (
	listGroups = statement(`SELECT g.queue, g.consumer_group, coalesce(r.mode, ''), r.seed_from, r.created_at, coalesce(r.conflation, false),
    s.workers, s.cursors, s.lagging, s.pending, ` + secondsSince("s.since") + `, r.seeded_to IS NOT NULL, s.blocked,
    greatest(` + secondsSince("s.ready_since") + ` - q.delayed_processing - q.window_buffer, 0),
    CASE WHEN g.consumer_group = '` + wire.QueueModeGroup + `' THEN q.default_poll_at ELSE r.last_poll_at END,
    CASE WHEN g.consumer_group = '` + wire.QueueModeGroup + `' THEN q.default_ack_at ELSE r.last_ack_at END,
    coalesce(q.namespace, ''), coalesce(q.task, ''),
    (SELECT z.created_at FROM queen.paused_groups z WHERE z.queue_id = q.id AND z.consumer_group = g.consumer_group),
    s.running, s.retrying, s.worst_failure IS NOT NULL, coalesce(s.worst_failure[2], ''),
    s.throttled, greatest(floor(extract(epoch FROM coalesce(s.unlimited_since, now()) - s.since)), 0)::bigint
FROM ` + groupsOnQueues + ` CROSS JOIN LATERAL (
    SELECT count(DISTINCT l.worker) FILTER (WHERE l.worker IS NOT NULL) + coalesce(sum(l.leases) FILTER (WHERE l.unordered), 0)::bigint AS workers,
           count(*) FILTER (WHERE l.has_cursor) AS cursors,
           count(*) FILTER (WHERE l.pending > 0) AS lagging, coalesce(sum(l.pending), 0)::bigint AS pending,
           count(l.blocked_at) AS blocked, min(l.since) AS since, max(l.worst_failure) AS worst_failure,
           coalesce(sum(l.running), 0)::bigint AS running, coalesce(sum(l.retrying), 0)::bigint AS retrying,
           coalesce(sum(l.pending - l.running) FILTER (WHERE coalesce(l.limited_until, l.held_until) IS NOT NULL), 0)::bigint AS throttled,
           min(l.since) FILTER (WHERE l.limited_until IS NULL) AS unlimited_since,
           min(CASE WHEN l.unordered THEN l.claimable_since ELSE l.since END) FILTER (WHERE l.retry_at IS NULL) AS ready_since
      FROM ` + laneRows + `) s
ORDER BY g.consumer_group, g.queue`)
	laggingLanes = statement(`SELECT * FROM (` + selectLanes + ` WHERE l.pending > 0) l
WHERE l.lag_seconds >= $3 ORDER BY l.lag_seconds DESC, l.consumer_group, l.queue, l.partition LIMIT $4 OFFSET $5`)
	groupLanes = statement(selectLanes + ` WHERE $3::text IS NULL OR g.queue = $3 ORDER BY g.queue, l.partition LIMIT $4 OFFSET $5`)

	selectLanes = `SELECT g.queue, g.consumer_group, coalesce(r.conflation, false), l.uid, l.partition, l.has_cursor, l.consumed, l.worker,
    l.leased_at, l.pending, l.since, ` + secondsSince("l.since") + ` AS lag_seconds, l.retry_at, l.leases
FROM ` + groupsOnQueues + ` CROSS JOIN LATERAL ` + laneRows
)

// Group is a consumer group on one queue.
type Group struct {
	Queue, Name string
	Mode        string    // all, new or timestamp; "" when the group has not registered
	From        time.Time // of the registration: what it starts at, or zero
	Registered  time.Time // or zero
	Conflation  bool
	Workers     int64 // live leases, each counted once
	Cursors     int64
	Lagging     int64 // partitions with something pending
	Pending     int64
	LagSeconds  int64 // age of the oldest pending message
	Seeding     bool  // more cursors are being made; what is pending does not depend on it

	Blocked           int64     // partitions: see BlockedPartitions
	ReadySeconds      int64     // how long a pending message has been available to a pop, leases aside
	LastPoll, LastAck time.Time // as far as brokers have recorded them, or zero
	Namespace, Task   string    // of the queue
	PausedAt          time.Time // zero unless the group is paused on the queue

	Running, Retrying int64  // parts of Pending
	Failing           bool   // a pending message has failed, or a lease on it has expired
	LastError         string // of the pending message with the most failures

	Throttled          int64 // pending and not running, in partitions that are at the rate limit or on hold
	RateLimitedSeconds int64 // how much lower LagSeconds would be without the partitions at the rate limit
}

// GroupPartition is a partition as one group sees it.
type GroupPartition struct {
	Queue, Group string
	Conflation   bool
	PartitionID  uuid.UUID
	Partition    string
	HasCursor    bool
	Consumed     int64
	Worker       uuid.UUID // holder of the live lease, or uuid.Nil
	Acquired     time.Time // of that lease, or zero
	Pending      int64
	Since        time.Time // created_at of the oldest pending message, or zero
	LagSeconds   int64     // its age
	RetryAt      time.Time // end of the wait for a retry, or zero
	Leases       int64     // live ones; above 1 only on an unordered queue, where Worker is not set
}

// Groups returns the consumer groups of the tenant, one entry per (group, queue), by group and queue. One read, no
// lock; its cost follows the tenant's cursors.
func (s *Store) Groups(ctx context.Context, tenant uuid.UUID) ([]Group, error) {
	var all []Group
	err := s.query(ctx, "list groups", listGroups, []any{tenant, nil}, func(rows pgx.Rows) error {
		var g Group
		var from, registered, poll, ack, paused *time.Time
		err := rows.Scan(&g.Queue, &g.Name, &g.Mode, &from, &registered, &g.Conflation, &g.Workers, &g.Cursors, &g.Lagging, &g.Pending, &g.LagSeconds, &g.Seeding,
			&g.Blocked, &g.ReadySeconds, &poll, &ack, &g.Namespace, &g.Task, &paused, &g.Running, &g.Retrying, &g.Failing, &g.LastError,
			&g.Throttled, &g.RateLimitedSeconds)
		g.From, g.Registered, g.LastPoll, g.LastAck, g.PausedAt = orZero(from), orZero(registered), orZero(poll), orZero(ack), orZero(paused)
		all = append(all, g)
		return err
	})
	return all, err
}

func orZero(t *time.Time) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.UTC()
}
