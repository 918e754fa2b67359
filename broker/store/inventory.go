package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// Every row of a tenant either expires or depends on a row in one of these tables.
var inventory = statement(`SELECT x.id, bool_or(x.closed), bool_or(NOT x.closed),
    queen.clamp_count(coalesce((SELECT t.retained_bytes FROM queen.tenants t WHERE t.tenant_id = x.id), 0)
        + coalesce((SELECT sum(l.bytes) FROM queen.retained_ledger l WHERE l.tenant_id = x.id), 0)),
    ARRAY(SELECT q.name FROM queen.queues q WHERE q.tenant_id = x.id ORDER BY q.name LIMIT 3)
FROM (
    SELECT tenant, true FROM queen.closed_tenants
    UNION ALL SELECT tenant_id, false FROM queen.tenants
    UNION ALL SELECT tenant_id, false FROM queen.kv_usage
    UNION ALL SELECT tenant_id, false FROM queen.stream_queries
    UNION ALL SELECT tenant_id, false FROM queen.ephemeral_queues
    UNION ALL SELECT tenant_id, false FROM queen.group_registrations
    UNION ALL SELECT tenant_id, false FROM queen.scope_registrations
) x (id, closed)
WHERE x.id > $1 GROUP BY x.id ORDER BY x.id LIMIT $2`)

// Inventory returns at most limit tenants that have data or were closed, in the order of their ids, beginning after one.
func (s *Store) Inventory(ctx context.Context, after uuid.UUID, limit int) ([]wire.StoredTenant, error) {
	all := []wire.StoredTenant{}
	err := s.query(ctx, "list tenants", inventory, []any{after, limit}, func(rows pgx.Rows) error {
		var t wire.StoredTenant
		err := rows.Scan(&t.ID, &t.Closed, &t.HasData, &t.RetainedBytes, &t.Queues)
		all = append(all, t)
		return err
	})
	return all, err
}
