package control

import (
	"net/http"
	"strings"
	"unicode"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

func tenantRoutes() []route {
	const tenant = "/tenants/{tenant}"
	return []route{
		{method: "GET", admin: "/tenants", scope: scopeTenants, summary: "List tenants", query: paged("q", "status"), handler: noBody(listTenants)},
		{method: "POST", admin: "/tenants", scope: scopeTenants, summary: "Create a tenant", status: http.StatusCreated, handler: withBody(createTenant)},
		{method: "GET", admin: tenant, scope: scopeTenants, summary: "Get a tenant", handler: noBody(getTenant)},
		{method: "PATCH", admin: tenant, scope: scopeTenants, summary: "Change a tenant", handler: withBody(patchTenant)},
		{method: "PUT", admin: tenant + "/status", scope: scopeTenants, summary: "Set a tenant's state", handler: withBody(setTenantStatus)},
		{method: "GET", admin: "/time-zones", scope: scopeTenants, summary: "List the time zones that a tenant can have", query: paged("q"), handler: noBody(listTimeZones)},
		{
			method: "POST", admin: "/bootstrap", scope: scopeTenants | scopeClusters,
			summary: "Create a tenant, cluster, admin and key, as far as they are missing", prepare: prepareBootstrap, handler: withBody(bootstrap),
		},
	}
}

const selectTenants = `SELECT t.*, (SELECT count(*) FROM queengate.clusters WHERE tenant_id = t.id) AS clusters FROM queengate.tenants t`

var lifecycleFilter = map[string][]string{"status": {"active", "grace", "push_blocked", "export_only", "paused", "suspended", "deleting"}}

func listTenants(c *call) (wire.List[wire.Tenant], error) {
	return list[wire.Tenant](c, listing{sql: selectTenants, key: "slug", search: "concat_ws(' ', slug, name, external_id)", choices: lifecycleFilter})
}

func getTenant(c *call) (wire.Tenant, error) {
	return one[wire.Tenant](c, "tenant", selectTenants+" WHERE id = $1", c.tenant)
}

func createTenant(c *call, in wire.TenantCreate) (_ wire.Tenant, err error) {
	if c.tenant, err = value[uuid.UUID](c, "slug", "SELECT queengate.create_tenant($1, $2)", in.Slug, in.Name); err != nil {
		return wire.Tenant{}, err
	}
	return patchTenant(c, in.TenantPatch)
}

// createTenantOfCluster creates the tenant that a new cluster names, in the cluster's transaction.
func createTenantOfCluster(c *call, slug string, in wire.TenantPatch) (err error) {
	if err := c.require(scopeTenants); err != nil {
		return err
	}
	if c.tenant, err = value[uuid.UUID](c, "tenant", "SELECT queengate.create_tenant($1, $2)", slug, in.Name); err != nil {
		return err
	}
	_, err = patchTenant(c, in)
	return err
}

func patchTenant(c *call, in wire.TenantPatch) (wire.Tenant, error) {
	if in.ExternalID != nil {
		// A pasted id often brings characters that the dashboard does not show, and would then match nothing in a billing system.
		id := strings.TrimSpace(*in.ExternalID)
		if id == "" && *in.ExternalID != "" || strings.ContainsFunc(id, func(r rune) bool { return unicode.Is(unicode.Cf, r) }) {
			return wire.Tenant{}, badField("external_id", "must not be blank or contain invisible characters")
		}
		in.ExternalID = &id
	}
	old, err := getTenant(c)
	e := edit{c, err}
	e.set(differs(in.Name, old.Name), "name", "SELECT queengate.set_tenant_name($1, $2)", c.tenant, in.Name)
	e.set(differs(in.TimeZone, old.TimeZone), "time_zone", "SELECT queengate.set_tenant_time_zone($1, $2)", c.tenant, in.TimeZone)
	e.set(differs(in.ExternalID, old.ExternalID), "external_id", "SELECT queengate.set_tenant_external_id($1, $2)", c.tenant, in.ExternalID)
	e.set(differs(in.MaxClusters, old.MaxClusters) || differs(in.FirstAdminOwns, old.FirstAdminOwns), "",
		"SELECT queengate.set_tenant_self_service($1, $2, $3)", c.tenant, in.MaxClusters, in.FirstAdminOwns)
	return edited(e, getTenant)
}

func setTenantStatus(c *call, in wire.StatusChange) (wire.Tenant, error) {
	return edited(edit{c, setStatus(c, "tenant", c.tenant, in)}, getTenant)
}

// setStatus changes the state of a tenant or cluster.
func setStatus(c *call, kind string, id uuid.UUID, in wire.StatusChange) error {
	if in.Status == "active" && differs(in.Reason, "") {
		return badField("reason", "the state active has no reason; leave it out")
	}
	return c.exec("status", "SELECT queengate.set_"+kind+"_status($1, $2, btrim($3))", id, in.Status, in.Reason)
}
