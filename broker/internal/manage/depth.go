package manage

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// slowestGroup stands for the slowest reader of each partition.
const slowestGroup = ""

// impliedGroup returns the group of a depth request that names none: the default group, unless only named groups read the queue.
// unregistered_groups has those that read only where a seek gave them cursors.
func (api *API) impliedGroup(ctx context.Context, q *store.Queue) (group string, err error) {
	var onlyNamed bool
	if api.Features.Tx != nil {
		err = api.Features.Tx.InTx(ctx, "list queue readers", func(tx pgx.Tx) error {
			return tx.QueryRow(ctx, `SELECT EXISTS (SELECT FROM queen.queues q WHERE q.tenant_id = $1 AND q.name = $2 AND coalesce(
				(SELECT bool_and(r.consumer_group <> $3) FROM unnest(queen.queue_readers(q.id)) r),
				EXISTS (SELECT FROM queen.unregistered_groups u WHERE u.queue_id = q.id)))`, q.Tenant, q.Name, wire.QueueModeGroup).Scan(&onlyNamed)
		})
	}
	if onlyNamed {
		return slowestGroup, err
	}
	return wire.QueueModeGroup, err
}
