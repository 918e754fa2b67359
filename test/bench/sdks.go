package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/queengate/queengate/controlplane/bootstrap"
)

// sdkPlan is a message rate that a tenant's pushes and deliveries share.
type sdkPlan struct {
	name        string
	rate, burst int
}

func (w *world) sdkTenant(ctx context.Context, plan sdkPlan) (key string, err error) {
	slug := fresh("sdk-" + plan.name)
	made, err := bootstrap.Bootstrap(ctx, w.db, bootstrap.Request{Tenant: slug, Cluster: slug, Plan: "pro", Cell: "local", Keys: bootstrap.DefaultKeys()})
	if err != nil {
		return "", err
	}
	override := fmt.Sprintf(`{"max_msgs_per_sec":%d,"msgs_burst":%d}`, plan.rate, plan.burst)
	_, err = w.db.Exec(ctx, `SELECT queengate.set_limit_override($1, $2)`, made.ClusterID, override)
	full := slices.IndexFunc(made.Keys, func(k bootstrap.Key) bool { return k.Name == "full" })
	return string(made.Keys[full].Plaintext), err
}
