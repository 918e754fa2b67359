package store

import (
	"context"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
)

// No lock. It stops at the limit. Indexes: queues (tenant_id, name), log_partitions (queue_id, name),
// log_consumers_pkey, log_dlq_tenant.
var tenantHasRows = statement(`SELECT count(*) = $2 FROM (
    SELECT FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id
      LEFT JOIN LATERAL (SELECT FROM queen.log_consumers k WHERE k.partition_id = p.id LIMIT $2) k ON true
     WHERE q.tenant_id = $1
    UNION ALL
    SELECT FROM queen.log_dlq d WHERE d.tenant_id = $1
    LIMIT $2) r`)

// TenantHasRows reports whether the tenant's statistics cover at least n rows: cursors, partitions without a cursor, and
// dead letters. It reads no more than n.
func (s *Store) TenantHasRows(ctx context.Context, tenant uuid.UUID, n int64) (has bool, err error) {
	const op = "count tenant rows"
	err = s.queryRow(ctx, op, tenantHasRows, tenant, n).Scan(&has)
	return has, pg.Error(op, err)
}

const selectQueueSet = `SELECT concat_ws(' ', count(*), max(q.id)) FROM queen.queues q WHERE q.tenant_id = $1`

// No lock. Index: queues (tenant_id, name).
var queueSetVersion = statement(selectQueueSet)

// QueueSetVersion returns a text that changes when the tenant gains or loses a queue. It reads no partition.
func (s *Store) QueueSetVersion(ctx context.Context, tenant uuid.UUID) (version string, err error) {
	const op = "read the version of the queues"
	err = s.queryRow(ctx, op, queueSetVersion, tenant).Scan(&version)
	return version, pg.Error(op, err)
}
