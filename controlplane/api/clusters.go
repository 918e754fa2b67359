package control

import (
	"cmp"
	"maps"
	"net/http"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

const defaultPlan = "free"

func clusterRoutes() []route {
	const cluster = "/clusters/{cluster}"
	return []route{
		{
			method: "GET", admin: "/clusters", scope: scopeClusters,
			summary: "List clusters", query: paged("q", "tenant", "plan", "cell", "status"), handler: noBody(listClusters),
		},
		{
			method: "POST", admin: "/clusters", scope: scopeClusters, summary: "Create a cluster", status: http.StatusCreated,
			prepare: prepareCluster, handler: withBody(createCluster),
		},
		{method: "GET", admin: cluster, scope: scopeClusters, summary: "Get a cluster", handler: noBody(getCluster)},
		{method: "PATCH", admin: cluster, scope: scopeClusters, summary: "Change a cluster", handler: withBody(patchCluster)},
		{
			method: "POST", admin: cluster + "/preview", scope: scopeClusters, readOnly: true,
			summary: "Predict the effect of another plan or other overrides, without saving them", handler: withBody(previewCluster),
		},
		{method: "PUT", admin: cluster + "/plan", scope: scopeClusters, summary: "Assign a plan", handler: withBody(setClusterPlan)},
		{method: "PUT", admin: cluster + "/status", scope: scopeClusters, summary: "Set a cluster's state", handler: withBody(setClusterStatus)},
		{method: "PUT", admin: cluster + "/overrides", scope: scopeClusters, summary: "Replace all overrides", handler: withBody(putOverrides)},
		{method: "PATCH", admin: cluster + "/overrides", scope: scopeClusters, summary: "Set some overrides", handler: withBody(patchOverrides)},
		{method: "PUT", admin: cluster + "/mode", scope: scopeClusters, summary: "Replace the modes of all limits", handler: withBody(putModes)},
		{
			method: "POST", admin: cluster + "/token", scope: scopeClusters, readOnly: true,
			summary: "Exchange an operator key for a one-minute token for the cluster's queues", handler: withBody(issueClusterToken),
		},
		{method: "GET", console: "/settings", role: roleMember, summary: "Get the cluster's settings", handler: noBody(getSettings)},
		{method: "PATCH", console: "/settings", role: roleAdmin, summary: "Change the cluster's settings", handler: withBody(patchSettings)},
	}
}

const selectClusters = `SELECT c.id, c.slug, c.tenant_id, t.slug AS tenant, c.broker_tenant_uuid, c.plan_code AS plan, c.cell,
		c.status, t.status AS tenant_status, c.overrides, c.modes, c.spread, c.cors_origins, c.created_at, c.status_reason, c.delete_at,
		coalesce(c.unbounded_retention, 'inherit') AS unbounded_retention, coalesce(c.monthly_basis, 'inherit') AS monthly_basis
	FROM queengate.clusters c JOIN queengate.tenants t ON t.id = c.tenant_id`

func listClusters(c *call) (wire.List[wire.Cluster], error) {
	l := listing{sql: selectClusters, key: "slug", search: "slug || ' ' || tenant", filters: []string{"plan", "cell"}, choices: lifecycleFilter}
	l.filterOwner(c, "tenant")
	return list[wire.Cluster](c, l)
}

func getCluster(c *call) (wire.Cluster, error) {
	return one[wire.Cluster](c, "cluster", selectClusters+" WHERE c.id = $1", c.cluster)
}

func createCluster(c *call, in wire.ClusterCreate) (out wire.Cluster, err error) {
	if in.NewTenant != nil {
		if err := createTenantOfCluster(c, in.Tenant, *in.NewTenant); err != nil {
			return out, err
		}
	} else if c.tenant, err = c.findTenant(in.Tenant); isNotFound(err) {
		return out, badField("tenant", "unknown tenant %q", in.Tenant)
	} else if err != nil {
		return out, err
	}
	plan := *cmp.Or(in.Plan, new(defaultPlan))
	cell, err := placeCluster(c, plan, in.Cell)
	if err != nil {
		return out, err
	}
	if c.cluster, err = value[uuid.UUID](c, "slug", "SELECT queengate.create_cluster($1, $2, $3, $4)", c.tenant, in.Slug, plan, cell); err != nil {
		return out, err
	}
	if out, err = patchCluster(c, in.ClusterPatch); err == nil {
		out.Warning, err = warnOfNewCluster(c)
	}
	return out, err
}

// warnOfNewCluster returns the warnings about the cluster that the call has created. Only operators may see them.
func warnOfNewCluster(c *call) (string, error) {
	return value[string](c, "", `SELECT concat_ws('. Also, ', nullif(queengate.warn_of_new_cluster($2), ''),
		nullif(queengate.rights_warning($1, $2, false, $3), ''))`, c.tenant, c.cluster, c.seesUsers())
}

func patchCluster(c *call, in wire.ClusterPatch) (wire.Cluster, error) {
	old, err := getCluster(c)
	e := edit{c, err}
	e.set(differs(in.Plan, old.Plan), "plan", "SELECT queengate.assign_plan($1, $2)", c.cluster, in.Plan)
	e.set(differs(in.Spread, old.Spread), "spread", "SELECT queengate.set_cluster_spread($1, $2)", c.cluster, in.Spread)
	e.set(in.CORSOrigins != nil, "cors_origins", "SELECT queengate.set_cluster_cors($1, $2)", c.cluster, in.CORSOrigins)
	e.set(differs(in.UnboundedRetention, old.UnboundedRetention) || differs(in.MonthlyBasis, old.MonthlyBasis), "",
		"SELECT queengate.set_cluster_policies($1, nullif($2, 'inherit'), nullif($3, 'inherit'))",
		c.cluster, cmp.Or(in.UnboundedRetention, &old.UnboundedRetention), cmp.Or(in.MonthlyBasis, &old.MonthlyBasis))
	if e.err == nil && in.Overrides != nil {
		e.err = setOverrides(c, "overrides", in.Overrides)
	}
	if e.err == nil && in.Modes != nil {
		e.err = setModes(c, "modes", in.Modes)
	}
	return edited(e, getCluster)
}

func setOverrides(c *call, field string, overrides wire.Limits) error {
	if err := checkOverrides(c, field, overrides); err != nil {
		return err
	}
	return c.exec(field, "SELECT queengate.set_limit_override($1, $2)", c.cluster, overrides)
}

func setModes(c *call, field string, modes wire.Modes) error {
	if err := checkModes(c, field, modes); err != nil {
		return err
	}
	return c.exec(field, "SELECT queengate.set_limit_modes($1, $2)", c.cluster, modes)
}

func setClusterPlan(c *call, in wire.PlanChange) (wire.Cluster, error) {
	return patchCluster(c, wire.ClusterPatch{Plan: &in.Plan})
}

func setClusterStatus(c *call, in wire.StatusChange) (wire.Cluster, error) {
	return edited(edit{c, setStatus(c, "cluster", c.cluster, in)}, getCluster)
}

func putOverrides(c *call, in wire.Limits) (wire.Cluster, error) {
	return edited(edit{c, setOverrides(c, "", in)}, getCluster)
}

func patchOverrides(c *call, in wire.Limits) (wire.Cluster, error) {
	cluster, err := getCluster(c)
	if err != nil {
		return cluster, err
	}
	maps.Copy(cluster.Overrides, in)
	return putOverrides(c, cluster.Overrides)
}

func putModes(c *call, in wire.Modes) (wire.Cluster, error) {
	return edited(edit{c, setModes(c, "", in)}, getCluster)
}

// issueClusterToken gives no new power, since the scope clusters can also create API keys. It leaves no key behind.
func issueClusterToken(c *call, in wire.ClusterTokenCreate) (token wire.SessionToken, _ error) {
	if c.caller.key == uuid.Nil {
		return token, wire.Errorf(wire.Forbidden, "this route is for operator keys; a login has its own token")
	}
	err := c.exec("", `SELECT queengate.record_operation(tenant_id, id, 'api_key', $2, 'cluster_token_issued', slug,
		jsonb_build_object('scope', $3::text)) FROM queengate.cluster($1)`, c.cluster, c.caller.key.String(), cmp.Or(in.Scope, "admin"))
	if err != nil {
		return token, err
	}
	return c.api.opts.Login.ScopedClusterToken(c.caller.key, c.cluster, in.Scope)
}

func getSettings(c *call) (wire.ClusterSettings, error) {
	cluster, err := getCluster(c)
	return wire.ClusterSettings{CORSOrigins: cluster.CORSOrigins}, err
}

func patchSettings(c *call, in wire.ClusterSettings) (wire.ClusterSettings, error) {
	cluster, err := patchCluster(c, wire.ClusterPatch{CORSOrigins: in.CORSOrigins})
	return wire.ClusterSettings{CORSOrigins: cluster.CORSOrigins}, err
}
