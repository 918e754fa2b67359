package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// No lock. Index: kv_usage_pkey.
var kvBytesOfTenants = statement(`SELECT tenant_id, sum(bytes)::bigint FROM queen.kv_usage WHERE tenant_id = ANY ($1) GROUP BY tenant_id`)

// KVBytes returns the size of each tenant's KV entries, as the plan limit counts it. One read, no lock.
func (s *Store) KVBytes(ctx context.Context, tenants []uuid.UUID) (map[uuid.UUID]int64, error) {
	all := map[uuid.UUID]int64{}
	err := s.query(ctx, "read KV usage", kvBytesOfTenants, []any{tenants}, func(rows pgx.Rows) error {
		var tenant uuid.UUID
		var bytes int64
		err := rows.Scan(&tenant, &bytes)
		all[tenant] = bytes
		return err
	})
	return all, err
}
