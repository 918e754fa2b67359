package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// What a group has not consumed yet, and since when it may have it. The head of a partition is looked up only under a
// delay. An unordered cursor with nothing to claim counts as leased until its next span is due. One that has used up its
// rate limit, or is on hold, is instead visible when that ends, because neither an ack nor a push can end that wait.
// Indexes: log_partitions (queue_id, name) or its key, group_registrations_pkey, log_consumers_pkey,
// log_segments_pkey. No lock.
const sqlPendingColumns = `
SELECT p.id, p.last_offset, coalesce(k.handed_to, k.committed, -1),
       CASE WHEN k.lease_expires_at > clock_timestamp() THEN queen.clamp_time(k.lease_expires_at)
            WHEN rate.renews IS NULL AND (k.retry_at > now()) IS NOT TRUE AND least(k.next_expiry, k.next_retry) > clock_timestamp()
             AND (k.handed_to >= p.last_offset OR k.unfinished >= queen.max_unfinished() OR k.leases >= nullif(d.max_leases, 0))
            THEN least(k.next_expiry, k.next_retry) END,
       greatest(rate.renews, CASE WHEN ` + sqlVisibleAt + ` > clock_timestamp() THEN queen.clamp_time(` + sqlVisibleAt + `) END),
       d.consumer_group`

// sqlVisibleAt is when delays stop holding back the partition, or NULL. On an unordered queue a retry waits only for its own delay.
// Only a claim can tell what is due on a cursor that has redeliveries and is not converted yet.
const sqlVisibleAt = `CASE WHEN NOT d.unordered THEN greatest(h.created_at + d.delay, k.retry_at)
    WHEN k.handed_to IS NOT NULL AND k.retry_at > now() THEN k.retry_at
    WHEN h.created_at IS NOT NULL AND (greatest(k.delivered_to, k.earlier_deliveries[1]) > k.committed) IS NOT TRUE
    THEN least(h.created_at + d.delay, k.next_expiry, k.next_retry) END`

const sqlPendingJoins = `
  LEFT JOIN queen.log_consumers k ON k.partition_id = p.id AND k.consumer_group = d.consumer_group
  LEFT JOIN LATERAL (
        SELECT queen.clamp_time(g.created_at) AS created_at FROM queen.log_segments g
         WHERE d.delay > interval '0' AND g.partition_id = p.id
           AND g.base_offset >= coalesce((
                SELECT f.base_offset FROM queen.log_segments f
                 WHERE f.partition_id = p.id AND f.base_offset <= coalesce(k.committed + 1, p.log_start)
                 ORDER BY f.base_offset DESC LIMIT 1), 0)
           AND g.end_offset > coalesce(k.committed, p.log_start - 1)
         ORDER BY g.base_offset LIMIT 1) h ON true
  LEFT JOIN LATERAL (
        SELECT w.renews FROM queen.rate_window(d.rate_limit, k.recent_deliveries, now(), 0) w
         WHERE d.rate_limit <> '' AND k.recent_deliveries IS NOT NULL AND w.allowed = 0 OFFSET 0) rate ON true
 WHERE coalesce(p.last_offset > k.committed, queen.starts_within(d.mode, d.seed_from, d.last_partition, p))`

// sqlPendingRegistration joins alias r, by which a group starts where it has no cursor, with aliases q and w. It
// leaves out paused groups, so that their pops do not try every partition.
const sqlPendingRegistration = `
          LEFT JOIN queen.group_registrations r
                 ON r.tenant_id = q.tenant_id AND r.queue = q.name AND r.consumer_group = w.consumer_group
         WHERE NOT EXISTS (SELECT FROM queen.paused_groups z WHERE z.queue_id = q.id AND z.consumer_group = w.consumer_group OFFSET 0)`

var (
	sqlPending = statement(sqlPendingColumns + `
  FROM (SELECT q.id AS queue_id, q.max_leases, q.rate_limit, q.unordered, w.consumer_group, $3::bigint * interval '1 ms' AS delay, r.mode, r.seed_from, r.last_partition
          FROM (SELECT $2::text COLLATE "C" AS consumer_group) w
          JOIN queen.queues q ON q.id = $1 AND q.tenant_id = $4` + sqlPendingRegistration + `) d
  JOIN queen.log_partitions p ON p.queue_id = d.queue_id` + sqlPendingJoins + ` ORDER BY p.id`)
	sqlPendingIn = statement(sqlPendingColumns + `, d.queue
  FROM (SELECT q.id AS queue_id, q.name AS queue, q.max_leases, q.rate_limit, q.unordered, w.consumer_group, q.delayed_processing * interval '1 s' AS delay,
               r.mode, r.seed_from, r.last_partition
          FROM (SELECT $2::text COLLATE "C" AS consumer_group) w
          JOIN queen.queues q ON q.id = ANY ($1::bigint[]) AND q.tenant_id = $3` + sqlPendingRegistration + `) d
  JOIN queen.log_partitions p ON p.queue_id = d.queue_id` + sqlPendingJoins + ` ORDER BY p.id`)
	sqlPendingOf = statement(sqlPendingColumns + `, '', d.tenant_id
  FROM (SELECT w.n, w.id, q.tenant_id, q.max_leases, q.rate_limit, q.unordered, w.consumer_group, w.delay * interval '1 ms' AS delay, r.mode, r.seed_from, r.last_partition
          FROM (SELECT n, id, consumer_group COLLATE "C" AS consumer_group, delay
                  FROM unnest($1::bigint[], $2::text[], $3::bigint[]) WITH ORDINALITY AS u(id, consumer_group, delay, n)) w
          JOIN queen.log_partitions o ON o.id = w.id
          JOIN queen.queues q ON q.id = o.queue_id` + sqlPendingRegistration + `) d
  JOIN queen.log_partitions p ON p.id = d.id` + sqlPendingJoins + ` ORDER BY d.n`)
)

// EachPending calls each for the partitions of the queue with messages behind the group's cursor, in id order: the seed of a
// ready ring. A partition without a cursor counts as pending while its registration may start the group before its end;
// one that retention emptied counts until a claim seals it. So it may say too much, never too little. A paused group has none.
// each must not block.
func (s *Store) EachPending(ctx context.Context, q *Queue, group string, delay time.Duration, each func(*Pending)) error {
	return s.eachPending(ctx, each, sqlPending, q.ID, group, delay.Milliseconds(), q.Tenant)
}

// EachPendingIn is EachPending for several queues of a tenant, each with its own delay.
func (s *Store) EachPendingIn(ctx context.Context, tenant uuid.UUID, queues []int64, group string, each func(*Pending)) error {
	return s.eachPending(ctx, each, sqlPendingIn, queues, group, tenant)
}

// PendingOf is EachPending for some (partition, group) pairs, given as parallel slices: the one set-based probe per second
// for partitions behind foreign leases. Pairs without pending messages are not in the result, the others stand in the order given.
func (s *Store) PendingOf(ctx context.Context, partitions []int64, groups []string, delay []time.Duration) ([]Pending, error) {
	ms := make([]int64, len(delay))
	for i, d := range delay {
		ms[i] = d.Milliseconds()
	}
	var found []Pending
	err := s.eachPending(ctx, func(p *Pending) { found = append(found, *p) }, sqlPendingOf, partitions, groups, ms)
	return found, err
}

func (s *Store) eachPending(ctx context.Context, each func(*Pending), sql string, args ...any) error {
	return s.query(ctx, "pending partitions", sql, args, func(rows pgx.Rows) error {
		var p Pending
		var leased, visible *time.Time
		into := []any{&p.PartitionID, &p.LastOffset, &p.Committed, &leased, &visible, &p.Group, &p.Queue, &p.Tenant}
		if err := rows.Scan(into[:len(rows.FieldDescriptions())]...); err != nil {
			return err
		}
		if leased != nil {
			p.LeasedUntil = leased.UTC()
		}
		if visible != nil {
			p.VisibleAt = visible.UTC()
		}
		each(&p)
		return nil
	})
}
