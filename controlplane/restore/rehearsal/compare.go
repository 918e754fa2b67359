package rehearsal

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/controlplane/restore/reconcile"
	"github.com/queengate/queengate/wire"
)

const tenantsPerPage = 1000

// cellDatabase implements reconcile.Database.
type cellDatabase struct{ *store.Store }

// Tenants omits the default tenant, which belongs to no cluster.
func (db cellDatabase) Tenants(ctx context.Context, after uuid.UUID) (wire.TenantInventory, error) {
	page, err := db.Inventory(ctx, after, tenantsPerPage)
	more := len(page) == tenantsPerPage
	page = slices.DeleteFunc(page, func(t wire.StoredTenant) bool { return t.ID == broker.DefaultTenant })
	return wire.TenantInventory{Tenants: page, More: more}, err
}

// compare reports what `queengate reconcile` would list after the restore, and whether that is nothing.
func compare(ctx context.Context, r *report, control *pgxpool.Pool, cells map[string]*pgxpool.Pool) (agree bool) {
	reconciler := reconcile.Reconciler{Control: control, Databases: map[string]reconcile.Database{}}
	for slug, db := range cells {
		reconciler.Databases[slug] = cellDatabase{store.New(db)}
	}
	found, err := reconciler.Compare(ctx)
	for _, d := range found {
		fmt.Fprintf(r.out, "DIFFERS cell %s: %s %s: %s\n", d.Cell, d.Kind, d.Stored.ID, d.Problem)
	}
	if err == nil && len(found) > 0 {
		return false
	}
	return r.add("comparison", "the control database and the cells agree", err)
}
