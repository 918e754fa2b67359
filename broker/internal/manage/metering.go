package manage

import (
	"context"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// meterTenants records what the gateway has billed, and responds with the tenants' usage and with what only billing needs.
func meterTenants(ctx context.Context, x *httpapi.Exchange, db Store, req *wire.MeterQuestion, used []store.Usage) error {
	for i := range req.Billed {
		if err := db.ConfirmRedrive(ctx, &req.Billed[i]); err != nil {
			return err
		}
	}
	redrives, err := db.UnbilledRedrives(ctx, req.Tenants)
	if err != nil {
		return err
	}
	kv, err := db.KVBytes(ctx, req.Tenants)
	if err != nil {
		return err
	}
	answer := wire.UsageAnswer{Tenants: make([]wire.TenantUsage, len(used)), Redrives: redrives}
	for i, u := range used {
		answer.Tenants[i] = wire.TenantUsage{
			Tenant: u.Tenant, RetainedBytes: u.RetainedBytes, Queues: u.Queues, ComputedAt: u.ComputedAt, KVBytes: kv[u.Tenant],
		}
	}
	return x.JSON(answer)
}
