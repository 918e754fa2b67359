package manage

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// wipeTime limits one deletion request. It fits any caller's deadline and is enough for most tenants.
const wipeTime = 2 * time.Second

// wipeTenant closes a tenant to writes for good, deletes its data for up to wipeTime and reports progress. This is
// irreversible, so the token and the path must name the same tenant. The default tenant is protected, because any
// admin of a standalone broker can reach this route.
func (api *API) wipeTenant(x *httpapi.Exchange) error {
	tenant, err := uuid.Parse(x.Params[0])
	if err != nil || tenant == uuid.Nil {
		return wire.Errorf(wire.InvalidRequest, "the tenant is not a UUID")
	}
	if x.Caller.Tenant != tenant {
		return wire.Errorf(wire.TenantAmbiguous, "the path and the token name different tenants")
	}
	if tenant == api.DefaultTenant {
		return wire.Errorf(wire.Forbidden, "the default tenant cannot be deleted")
	}
	within := func(do func(context.Context) error) error {
		ctx, cancel := x.DBContext()
		defer cancel()
		return do(ctx)
	}
	if err := within(func(ctx context.Context) error { return api.DB.CloseTenant(ctx, tenant) }); err != nil {
		return err
	}
	var sum wire.WipeAnswer
	for begin := time.Now(); !sum.Done; {
		var w store.Wiped
		err := within(func(ctx context.Context) (err error) {
			w, err = api.DB.WipeTenant(ctx, tenant)
			return err
		})
		if err != nil {
			return err
		}
		sum.Rows, sum.What, sum.Done = sum.Rows+w.Rows, w.What, w.Done
		// No progress means that another transaction holds the rows; the caller retries.
		if w.Rows == 0 || time.Since(begin) > wipeTime || api.Draining() {
			break
		}
	}
	err = within(func(ctx context.Context) error {
		left, err := api.DB.Usage(ctx, []uuid.UUID{tenant})
		for _, u := range left {
			sum.Queues, sum.RetainedBytes = u.Queues, u.RetainedBytes
		}
		return err
	})
	if err != nil {
		return err
	}
	if sum.Rows > 0 || !sum.Done {
		api.Log.Info("deleting tenant data", "tenant", tenant, "rows", sum.Rows, "at", sum.What, "done", sum.Done)
	}
	return x.JSON(sum)
}
