package control

import (
	"cmp"
	"fmt"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func planSwitchRoutes() []route {
	return []route{
		{
			method: "GET", console: "/plans", role: roleBilling, whileSuspended: true, query: paged(),
			summary: "List the cluster's plan and the self-service plans that it can choose from", handler: noBody(listOffers),
		},
		{
			method: "POST", console: "/plan/preview", role: roleBilling, readOnly: true, whileSuspended: true,
			summary: "Predict the cost and the restrictions of a self-service plan", handler: withBody(previewSwitch),
		},
		{
			method: "PUT", console: "/plan", role: roleBilling,
			summary: "Move the cluster to a self-service plan", prepare: prepareSwitch, handler: withBody(switchPlan),
		},
	}
}

// selectOffers hides the other plans from a cluster whose plan only the operator can change. It takes the cluster and the
// plans of sign-up.
const selectOffers = `SELECT p.*, p.code = c.plan_code AS current FROM (` + selectPlans + `) p, queengate.clusters c
	WHERE c.id = $1 AND (p.code = c.plan_code OR p.active AND queengate.is_self_service(p.code, $2) AND queengate.is_self_service(c.plan_code, $2))`

func listOffers(c *call) (wire.List[wire.PlanOffer], error) {
	return list[wire.PlanOffer](c, listing{sql: selectOffers, args: []any{c.cluster, c.api.opts.Login.SignUpPlans()}, key: "code"})
}

// findOffer refuses an unknown plan and one that is not offered in the same words.
func findOffer(c *call, code string) (wire.PlanOffer, error) {
	offer, err := one[wire.PlanOffer](c, "plan", selectOffers+" AND p.code = $3", c.cluster, c.api.opts.Login.SignUpPlans(), code)
	if isNotFound(err) {
		err = badField("plan", "not offered to this cluster; ask the operator")
	}
	return offer, err
}

// usageObstacle keeps a cluster from using a large plan's storage or monthly quota and then paying for a smaller plan.
func usageObstacle(c *call, next wire.PlanOffer) (string, error) {
	u, err := readUsage(c)
	if err != nil {
		return "", err
	}
	lowered := func(name string) (int64, bool) {
		d, _ := plans.Define(name)
		before, after := u.cluster.Limits.ByName()[d.Column], next.Limits[d.Column]
		return int64(*cmp.Or(after, new(0.0))), after != nil && (before == nil || *after < *before)
	}
	if most, lower := lowered(plans.LimitMonth); lower && u.levels.MonthMessages > most {
		return fmt.Sprintf("the cluster has used %d messages this month and this plan allows %d; change next month", u.levels.MonthMessages, most), nil
	}
	if most, lower := lowered(plans.LimitStorage); lower && u.retained == nil {
		return "the cluster's storage cannot be measured now; try again later", nil
	} else if lower && *u.retained > most {
		return fmt.Sprintf("the cluster stores more than the %s that this plan allows; delete messages first", parse.FormatBytes(most)), nil
	}
	return "", nil
}

func previewSwitch(c *call, in wire.PlanChange) (out wire.PlanSwitchPreview, _ error) {
	next, err := findOffer(c, in.Plan)
	if err != nil {
		return out, err
	}
	if out.Limits, err = previewCluster(c, wire.ClusterPatch{Plan: &next.Code}); err != nil {
		return out, err
	}
	if costs := out.Limits.Costs; len(costs) == 1 { // two currencies cannot be compared
		out.Currency, out.Before, out.After = costs[0].Currency, costs[0].Before, costs[0].After
	}
	out.Limits.Costs = nil
	out.Obstacle, err = value[string](c, "", "SELECT coalesce(queengate.plan_switch_obstacle($1, $2, $3), '')", c.cluster, next.Code, c.api.opts.Login.SignUpPlans())
	if err == nil && out.Obstacle == "" {
		out.Obstacle, err = usageObstacle(c, next)
	}
	if err == nil && out.Obstacle == "" && !next.Current && c.api.opts.Payment != nil {
		if out.PaymentRequired, err = value[bool](c, "", "SELECT queengate.needs_payment($1, $2)", c.tenant, next.Code); out.PaymentRequired {
			out.Obstacle = wire.PaymentRequired.Text()
		}
	}
	return out, err
}

func prepareSwitch(c *call) error {
	next, err := findOffer(c, c.input.(wire.PlanChange).Plan)
	if err != nil {
		return err
	}
	c.flushUsage() // usage until now belongs to the old price
	c.prepared, err = usageObstacle(c, next)
	return err
}

func switchPlan(c *call, in wire.PlanChange) (wire.PlanOffer, error) {
	if err := c.exec("plan", "SELECT queengate.switch_plan($1, $2, $3)", c.cluster, in.Plan, c.api.opts.Login.SignUpPlans()); err != nil {
		return wire.PlanOffer{}, err
	}
	if obstacle := c.prepared.(string); obstacle != "" { // the error rolls the change back
		return wire.PlanOffer{}, fieldError(wire.Conflict, "plan", obstacle)
	}
	return findOffer(c, in.Plan)
}
