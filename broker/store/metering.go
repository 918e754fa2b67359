package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// No lock. Index: kv_usage_pkey.
var kvBytesOfTenants = statement(`SELECT tenant_id, queen.clamp_count(sum(bytes)) FROM queen.kv_usage WHERE tenant_id = ANY ($1) GROUP BY tenant_id`)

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

var (
	// No lock. Index: redrives_unbilled.
	unbilledRedrives = statement(`SELECT id, tenant_id, billing_key, moved, billed,
    CASE WHEN state = 'running' THEN queen.clamp_count(greatest(matched::numeric - moved - duplicate - failed, 0)) ELSE 0 END
FROM queen.redrives WHERE billing_key IS NOT NULL AND tenant_id = ANY ($1) ORDER BY id LIMIT 10000`)

	// Locks: the redrive's row.
	confirmRedrive = statement(`UPDATE queen.redrives SET billed = greatest(billed, least($3, moved)),
    billing_key = CASE WHEN state = 'running' OR moved > greatest(billed, $3) THEN billing_key END
WHERE tenant_id = $1 AND id = $2`)
	stopRedrive = statement(`UPDATE queen.redrives SET state = 'failed', error = $3, finished_at = clock_timestamp(), holder = NULL, lease_until = NULL
WHERE tenant_id = $1 AND id = $2 AND state = 'running'`)
)

// UnbilledRedrives returns the tenants' redrives that are billed for their progress, while they run and until ConfirmRedrive
// has confirmed all that they moved. It returns the oldest 10,000 at most. One read, no lock.
func (s *Store) UnbilledRedrives(ctx context.Context, tenants []uuid.UUID) (all []wire.RedriveUsage, err error) {
	err = s.query(ctx, "read unbilled redrives", unbilledRedrives, []any{tenants}, func(rows pgx.Rows) error {
		var r wire.RedriveUsage
		err := rows.Scan(&r.ID, &r.Tenant, &r.Key, &r.Moved, &r.Billed, &r.Remaining)
		all = append(all, r)
		return err
	})
	return all, err
}

// ConfirmRedrive records that r.Moved messages of a redrive are billed, and with r.Stop fails it. It may be repeated.
func (s *Store) ConfirmRedrive(ctx context.Context, r *wire.RedriveUsage) error {
	if r.Stop {
		const reason = "the monthly quota is used up; start another redrive for the remaining dead letters"
		if _, err := s.held(ctx, "stop redrive", stopRedrive, r.Tenant, r.ID, reason); err != nil {
			return err
		}
	}
	_, err := s.held(ctx, "confirm redrive", confirmRedrive, r.Tenant, r.ID, r.Moved)
	return err
}
