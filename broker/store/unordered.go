package store

import (
	"context"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

var unorderedObstacles = statement(`SELECT
    (SELECT min(r.consumer_group) FROM queen.group_registrations r WHERE r.tenant_id = $1 AND r.queue = $2 AND r.conflation),
    (SELECT min(s.name) FROM queen.stream_queries s WHERE s.tenant_id = $1 AND s.source_queue = $2)`)

// checkUnordered refuses the options of a queue if they do not fit its kind, or change its kind when that cannot work.
// It also converts the rate limit to its stored form.
func checkUnordered(ctx context.Context, tx pgx.Tx, q *Queue, was bool) (err error) {
	if q.Options.RateLimit, err = parse.RateLimit(q.Options.RateLimit); err != nil {
		return wire.Errorf(wire.InvalidRequest, "rateLimit: %v", err)
	}
	switch o := &q.Options; {
	case was && !o.Unordered:
		return wire.Errorf(wire.Conflict, "unordered cannot be turned off, because jobs may have finished out of order; create another queue")
	case !o.Unordered && (o.MaxBatch > 0 || o.MaxLeases > 0):
		return wire.Errorf(wire.InvalidRequest, "maxBatch and maxLeases need unordered: true")
	case !o.Unordered && o.RateLimit != "":
		return wire.Errorf(wire.InvalidRequest, "rateLimit needs unordered: true")
	case o.Unordered && o.MinPopWaitTime > 0:
		return wire.Errorf(wire.InvalidRequest, "minPopWaitTime does not work on an unordered queue; use windowBuffer to fill batches")
	case was || !o.Unordered:
		return nil
	}
	reason, err := scanUnorderedObstacle(tx.QueryRow(ctx, unorderedObstacles, q.Tenant, q.Name))
	if reason != "" {
		return wire.Errorf(wire.Conflict, "%s", reason)
	}
	return err
}

// UnorderedObstacle returns why Configure would refuse to make an ordered or new queue unordered, or "". One read, no lock.
func (s *Store) UnorderedObstacle(ctx context.Context, tenant uuid.UUID, queue string) (reason string, err error) {
	err = s.query(ctx, "check for unordered", unorderedObstacles, []any{tenant, queue}, func(rows pgx.Rows) (err error) {
		reason, err = scanUnorderedObstacle(rows)
		return err
	})
	return reason, err
}

func scanUnorderedObstacle(row pgx.Row) (reason string, err error) {
	var group, stream *string
	switch err = row.Scan(&group, &stream); {
	case err != nil:
	case group != nil:
		reason = fmt.Sprintf("unordered does not work with conflation, which the consumer group %q uses; delete that group first", *group)
	case stream != nil:
		reason = fmt.Sprintf("unordered does not work with streams, and the query %q reads this queue; delete that query first", *stream)
	}
	return reason, err
}
