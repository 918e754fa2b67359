package control

import (
	"cmp"
	"fmt"

	"github.com/queengate/queengate/controlplane/billing"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// maxCostPreviews bounds the work of a plan's preview, which reads the month's usage of each tenant.
const maxCostPreviews = 500

// terms returns what the cluster's cost would depend on under p.
func (m planMember) terms(p wire.Plan) billing.Terms {
	return billing.Terms{
		Plan: p.Code, Price: *cmp.Or(p.Price, &wire.Price{}),
		Deliveries: plans.ParseBasis(*cmp.Or(m.Basis, &p.MonthlyBasis)) == plans.CountDeliveries,
	}
}

// addCosts adds the cost before and after for the members that have a price on either side. Without always, it skips those
// whose terms stay the same.
func addCosts(c *call, out *wire.PlanPreview, members []planMember, always bool, terms func(planMember) (before, after billing.Terms)) error {
	var changed []planMember
	var changes []billing.Change
	for _, m := range members {
		if before, after := terms(m); (before != after || always) && cmp.Or(before.Price.Currency, after.Price.Currency) != "" {
			changed, changes = append(changed, m), append(changes, billing.Change{Tenant: m.TenantID, Cluster: m.ID, Before: before, After: after})
		}
	}
	if len(changes) == 0 {
		return nil
	}
	if len(changes) > maxCostPreviews {
		out.Warnings = append(out.Warnings, fmt.Sprintf("The cost of %d clusters changes. Only the first %d are listed.", len(changes), maxCostPreviews))
		changes = changes[:maxCostPreviews]
	}
	c.flushUsage()
	results, err := billing.Preview(c.ctx, c.db, changes)
	for i, costs := range results {
		for _, cost := range costs {
			cost.Cluster, cost.Tenant = changed[i].Slug, changed[i].Tenant
			out.Costs = append(out.Costs, cost)
		}
	}
	return err
}
