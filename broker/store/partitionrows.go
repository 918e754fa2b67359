package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// These reads pass on their rows as they arrive, because there may be millions. The callbacks must not block.

// As queuePartitions, with the columns of PartitionActivity first.
var queuePartitionsActivity = statement(`SELECT p.last_write_at,
    (SELECT coalesce(sum(u.total_consumed), 0)::bigint FROM queen.log_consumers u WHERE u.partition_id = p.id),
    ` + partitionColumns + ` FROM ` + partitionsOfQueue + `
ORDER BY p.name`)

// EachPartitionActivity is EachPartition with what happened last on each partition.
func (s *Store) EachPartitionActivity(ctx context.Context, q *Queue, each func(*PartitionDetail, PartitionActivity)) error {
	_, err := s.queryIn(ctx, q.Incarnation, "list partitions", queuePartitionsActivity, []any{q.ID, q.Tenant}, func(rows pgx.Rows) error {
		var p PartitionDetail
		var written *time.Time
		var consumed int64
		if err := p.scan(rows, &written, &consumed); err != nil {
			return err
		}
		each(&p, PartitionActivity{Consumed: consumed, LastWrite: orZero(written)})
		return nil
	})
	return err
}

// EachLaggingPartition calls each for a page of the partitions where a group has had something pending for at least that long, the oldest
// first. A limit of 0 means all.
func (s *Store) EachLaggingPartition(ctx context.Context, tenant uuid.UUID, least time.Duration, page wire.Page,
	each func(*GroupPartition),
) error {
	return s.eachLane(ctx, "list lagging groups", laggingLanes, each, tenant, nil, int64(least/time.Second), limitOf(page), page.Offset)
}

// EachGroupPartition calls each for a page of a group's partitions by queue and partition, on one queue or, with "", on all. A limit of 0
// means all. An unknown group has none.
func (s *Store) EachGroupPartition(ctx context.Context, tenant uuid.UUID, group, queue string, page wire.Page,
	each func(*GroupPartition),
) error {
	return s.eachLane(ctx, "read group", groupLanes, each, tenant, group, orNull(queue), limitOf(page), page.Offset)
}

func (s *Store) eachLane(ctx context.Context, op, sql string, each func(*GroupPartition), args ...any) error {
	return s.query(ctx, op, sql, args, func(rows pgx.Rows) error {
		var l GroupPartition
		var worker uuid.NullUUID
		var acquired, since, retry *time.Time
		err := rows.Scan(&l.Queue, &l.Group, &l.Conflation, &l.PartitionID, &l.Partition, &l.HasCursor, &l.Consumed,
			&worker, &acquired, &l.Pending, &since, &l.LagSeconds, &retry, &l.Leases)
		if err != nil {
			return err
		}
		l.Worker, l.Acquired, l.Since, l.RetryAt = worker.UUID, orZero(acquired), orZero(since), orZero(retry)
		each(&l)
		return nil
	})
}
