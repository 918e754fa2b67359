package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/idlepoll"
)

// idlePollShard divides a broker's list into rows, so that a change rewrites, and a tenant reads, a small part of it.
func idlePollShard(tenant uuid.UUID) int16 { return int16(tenant[15] % 64) }

var (
	// Locks: the broker's own rows, and the expired rows of killed brokers, skipping locked ones.
	saveIdlePolls = statement(`WITH written AS (
    INSERT INTO queen.idle_polls (shard, broker_id, written_at, groups, polled_at)
    SELECT p.shard, $1, $2, array_agg(p.grp ORDER BY p.grp), array_agg(p.ended ORDER BY p.grp)
    FROM unnest($3::smallint[], $4::bigint[], $5::timestamptz[]) AS p (shard, grp, ended) GROUP BY p.shard ORDER BY p.shard
    ON CONFLICT (shard, broker_id) DO UPDATE SET written_at = excluded.written_at, groups = excluded.groups, polled_at = excluded.polled_at
    RETURNING shard
), removed AS (
    DELETE FROM queen.idle_polls WHERE (SELECT count(*) FROM written) >= 0 AND ctid = ANY (ARRAY( -- the count makes the insert lock first
        SELECT x.ctid FROM queen.idle_polls x
        WHERE CASE WHEN x.broker_id = $1 THEN x.shard NOT IN (SELECT shard FROM written) ELSE x.written_at < now() - interval '1 day' END
        FOR UPDATE SKIP LOCKED))
) SELECT count(*) FROM written`)

	// No lock. Index: idle_polls_pkey.
	idlePolls = statement(`SELECT g.grp, max(coalesce(g.ended, p.written_at))
FROM queen.idle_polls p CROSS JOIN LATERAL unnest(p.groups, p.polled_at) AS g (grp, ended)
WHERE p.shard = $1 GROUP BY g.grp`)
)

// SaveIdlePolls replaces a broker's list of idle groups, as of now, in one commit.
func (s *Store) SaveIdlePolls(ctx context.Context, broker uuid.UUID, now time.Time, all []idlepoll.Poll) error {
	shards, groups, ended := make([]int16, len(all)), make([]int64, len(all)), make([]*time.Time, len(all))
	for i, p := range all {
		shards[i], groups[i], ended[i] = idlePollShard(p.Tenant), p.Group, optional(p.Ended)
	}
	return s.commit(ctx, "save idle polls", saveIdlePolls, []any{broker, now, shards, groups, ended}, []any{nil})
}

// IdlePolls returns the last poll at any broker of the tenant's idle groups, by hash. It may include other tenants' groups.
func (s *Store) IdlePolls(ctx context.Context, tenant uuid.UUID) (map[int64]time.Time, error) {
	polls := map[int64]time.Time{}
	err := s.query(ctx, "read idle polls", idlePolls, []any{idlePollShard(tenant)}, func(rows pgx.Rows) error {
		var group int64
		var at time.Time
		err := rows.Scan(&group, &at)
		polls[group] = at
		return err
	})
	return polls, err
}
