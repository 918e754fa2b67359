package manage

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/internal/protocol/usagewire"
)

// sqlStorageChanges finds changes by the transaction ids in the row headers. Scanning these narrow tables is cheaper than a log or
// an index of changes, which every write would have to maintain. Ids wrap around, so a very old row may be listed needlessly.
const sqlStorageChanges = `
	SELECT server_start, oldest, valid, ARRAY(SELECT tenant_id FROM (
		SELECT tenant_id FROM queen.retained_ledger
		UNION SELECT tenant_id FROM queen.tenants WHERE age(xmin) BETWEEN 0 AND (SELECT age($2::bigint::text::xid8::xid))
		UNION SELECT tenant_id FROM queen.kv_usage WHERE age(xmin) BETWEEN 0 AND (SELECT age($2::bigint::text::xid8::xid))) t
		WHERE valid LIMIT $3)
	FROM (SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint AS server_start,
		pg_snapshot_xmin(pg_current_snapshot())::text::bigint AS oldest) s,
	LATERAL (SELECT server_start = $1 AND $2::bigint BETWEEN oldest - 1000000000 AND oldest AS valid) v`

// listStorageChanges responds with the tenants whose storage may have changed since a cursor. One read, no lock.
func listStorageChanges(ctx context.Context, x *httpapi.Exchange, db Store, since usagewire.Cursor) error {
	var resp usagewire.Changes
	err := db.InTx(ctx, "list storage changes", func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, sqlStorageChanges, since.ServerStart, max(0, since.Transaction), maxUsageTenants+1).
			Scan(&resp.Next.ServerStart, &resp.Next.Transaction, &resp.Complete, &resp.Changed)
	})
	if err != nil {
		return err
	}
	if len(resp.Changed) > maxUsageTenants {
		resp.Changed, resp.Complete = nil, false
	}
	return x.JSON(resp)
}
