package control

import (
	"net/http"

	"github.com/queengate/queengate/wire"
)

func planRoutes() []route {
	return []route{
		{method: "GET", admin: "/plans", scope: scopePlans, summary: "List plans", query: paged("q", "active"), handler: noBody(listPlans)},
		{method: "POST", admin: "/plans", scope: scopePlans, summary: "Create a plan", status: http.StatusCreated, handler: withBody(createPlan)},
		{method: "GET", admin: "/plans/{plan}", scope: scopePlans, summary: "Get a plan", handler: noBody(getPlan)},
		{method: "PATCH", admin: "/plans/{plan}", scope: scopePlans, summary: "Change a plan for all its clusters", handler: withBody(patchPlan)},
		{method: "DELETE", admin: "/plans/{plan}", scope: scopePlans, summary: "Delete an unused plan", handler: noBody(deletePlan)},
		{
			method: "POST", admin: "/plans/{plan}/preview", scope: scopePlans, readOnly: true,
			summary: "Predict which clusters a change would restrict and what they would pay, without saving it", handler: withBody(previewPlan),
		},
	}
}

// The limits are the numeric columns of a plan, which are also its only nullable ones.
const selectPlans = `SELECT code, name, cell_class, active, features, modes, unbounded_retention, monthly_basis, created_at,
		(SELECT jsonb_object_agg(key, value) FROM jsonb_each(to_jsonb(p)) WHERE jsonb_typeof(value) IN ('number', 'null')) AS limits,
		(SELECT coalesce(sum(clusters), 0) FROM queengate.cluster_counts WHERE plan_code = p.code) AS clusters,
		o.price, coalesce(o.self_service, false) AS self_service
	FROM queengate.plans p LEFT JOIN queengate.plan_offers o ON o.plan_code = p.code`

func listPlans(c *call) (wire.List[wire.Plan], error) {
	return list[wire.Plan](c, listing{
		sql: selectPlans, key: "code", search: "code || ' ' || name", choices: map[string][]string{"active": {"true", "false"}},
	})
}

func getPlan(c *call) (wire.Plan, error) {
	return one[wire.Plan](c, "plan", selectPlans+" WHERE code = $1", c.r.PathValue("plan"))
}

func createPlan(c *call, in wire.PlanCreate) (wire.Plan, error) {
	if err := checkPlan(c, in.PlanPatch, wire.Plan{}); err != nil {
		return wire.Plan{}, err
	}
	err := c.exec("code", `SELECT queengate.create_plan($1, coalesce($2, $1), coalesce($3::jsonb, '{}'), coalesce($4::jsonb, '{}'),
		coalesce($5::jsonb, '{}'), coalesce($6, 'shared'))`, in.Code, in.Name, in.Limits, in.Features, in.Modes, in.CellClass)
	if err != nil {
		return wire.Plan{}, err
	}
	c.r.SetPathValue("plan", in.Code)
	return patchPlan(c, wire.PlanPatch{
		Active: in.Active, UnboundedRetention: in.UnboundedRetention, MonthlyBasis: in.MonthlyBasis, Price: in.Price, SelfService: in.SelfService,
	})
}

func patchPlan(c *call, in wire.PlanPatch) (wire.Plan, error) {
	old, err := getPlan(c)
	if err != nil {
		return old, err
	}
	e := edit{c, checkPlan(c, in, old)}
	e.set(in.Limits != nil || in.Features != nil || in.Modes != nil || differs(in.Name, old.Name) || differs(in.Active, old.Active), "",
		"SELECT queengate.set_plan($1, coalesce($2::jsonb, '{}'), $3, $4, $5, $6)", old.Code, in.Limits, in.Features, in.Modes, in.Name, in.Active)
	e.set(differs(in.UnboundedRetention, old.UnboundedRetention) || differs(in.MonthlyBasis, old.MonthlyBasis), "",
		"SELECT queengate.set_plan_policies($1, $2, $3)", old.Code, in.UnboundedRetention, in.MonthlyBasis)
	e.set(in.CellClass != nil, "cell_class", "SELECT queengate.set_plan_cell_class($1, $2)", old.Code, in.CellClass)
	if e.err == nil {
		e.err = setOffer(c, in, old)
	}
	return edited(e, getPlan)
}

func deletePlan(c *call) (wire.OK, error) {
	return c.act("SELECT queengate.delete_plan($1)", c.r.PathValue("plan"))
}
