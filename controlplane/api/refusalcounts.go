package control

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/quota"
)

// refusalCountInterval is how often a gateway saves its counts of refusals, so that they outlast a restart of it or of Redis.
const refusalCountInterval = 2 * time.Second

// saveRefusalCounts does not repeat a statement that has failed, since it may have been counted. The limiter still has those refusals.
func (a *API) saveRefusalCounts(ctx context.Context) error {
	counts := a.opts.Gateway.Limiter().TakeUnsavedRefusals()
	if len(counts) == 0 {
		return nil
	}
	if _, err := pg.Wrap(a.opts.Pool).Exec(ctx, "SELECT queengate.add_refusal_counts($1)", counts); err != nil {
		return fmt.Errorf("save the counts of refusals: %w", err)
	}
	return nil
}

// addSavedRefusals raises the live counts of the request's cluster to the saved ones, which are higher after a restart.
func addSavedRefusals(c *call, limits []quota.LimitStatus) error {
	rows, _ := c.db.Query(c.ctx, `SELECT limit_name, shadowed, requests, last_at FROM queengate.refusal_counts WHERE cluster_id = $1
		AND EXISTS (SELECT FROM queengate.refusal_counts WHERE cluster_id = $1 AND last_at > now() - interval '24 hours')`, c.cluster)
	var name string
	var shadowed bool
	var saved quota.Refusals
	_, err := pgx.ForEachRow(rows, []any{&name, &shadowed, &saved.Count, &saved.Last}, func() error { // reports the query's error too
		for i := range limits {
			live := &limits[i].Refused
			if shadowed {
				live = &limits[i].Shadowed
			}
			if limits[i].Name == name {
				live.Raise(saved)
			}
		}
		return nil
	})
	return err
}
