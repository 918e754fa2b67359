package billing

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// Terms are what a cluster's cost depends on, besides its usage.
type Terms struct {
	Plan       string
	Price      wire.Price // zero without one
	Deliveries bool       // whether delivered messages count, as well as stored ones
}

// Change is a change of one cluster's terms, made now.
type Change struct {
	Tenant, Cluster uuid.UUID
	Before, After   Terms
}

// Preview estimates the cost of each cluster without and with its change. A change has one result per currency, which is
// none if neither side has a price. The results lack the slugs.
func Preview(ctx context.Context, db DB, changes []Change) ([][]wire.CostChange, error) {
	results, outlooks := make([][]wire.CostChange, len(changes)), map[uuid.UUID]outlook{}
	for i, change := range changes {
		o, loaded := outlooks[change.Tenant]
		if !loaded {
			var err error
			if o, err = loadOutlook(ctx, db, change.Tenant); err != nil {
				return nil, err
			}
			outlooks[change.Tenant] = o
		}
		results[i] = o.preview(change)
	}
	return results, nil
}

func (o outlook) preview(change Change) (costs []wire.CostChange) {
	before, after := o.trends[change.Cluster], o.trends[change.Cluster]
	if change.After.Deliveries != change.Before.Deliveries {
		if after.Messages = after.Stored; change.After.Deliveries {
			after.Messages += after.Delivered
		}
	}
	starting := func(from time.Time, t Terms) []period {
		return []period{{ClusterID: change.Cluster, Plan: t.Plan, Price: t.Price, From: from, To: o.To, Current: true}}
	}
	forecast := func(periods []period, from time.Time, t trend) charges {
		return outlook{month: o.month, trends: map[uuid.UUID]trend{change.Cluster: t}}.forecast(periods, from, nil)
	}
	kept := slices.DeleteFunc(slices.Clone(o.soFar), func(p period) bool { return p.ClusterID != change.Cluster })
	ended := slices.Clone(kept)
	for i := range ended {
		if ended[i].Current {
			ended[i].To, ended[i].Current = o.Now, false
		}
	}
	monthBefore, fullBefore := forecast(kept, o.Now, before), forecast(starting(o.From, change.Before), o.From, before)
	monthAfter, fullAfter := forecast(append(ended, starting(o.Now, change.After)...), o.Now, after), forecast(starting(o.From, change.After), o.From, after)
	for _, currency := range slices.Compact([]string{change.Before.Price.Currency, change.After.Price.Currency}) {
		if currency != "" {
			costs = append(costs, wire.CostChange{
				Currency: currency,
				Before:   wire.CostEstimate{ThisMonth: monthBefore.total(currency), FullMonth: fullBefore.total(currency)},
				After:    wire.CostEstimate{ThisMonth: monthAfter.total(currency), FullMonth: fullAfter.total(currency)},
			})
		}
	}
	return costs
}
