package control

import (
	"net/http"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// Deletion only sets the state; package wipe does the work.
func jobRoutes() []route {
	return []route{
		{
			method: "DELETE", admin: "/tenants/{tenant}", scope: scopeTenants, status: http.StatusAccepted,
			summary: "Delete a tenant and all its data", query: []string{"force"}, handler: noBody(deleteTenant),
		},
		{
			method: "DELETE", admin: "/clusters/{cluster}", scope: scopeClusters, status: http.StatusAccepted,
			summary: "Delete a cluster and all its data", handler: noBody(deleteCluster),
		},
		{
			method: "GET", admin: "/jobs", scope: scopeTenants, orScope: scopeClusters,
			summary: "List deletion jobs, newest first", query: paged("state"), handler: noBody(listJobs),
		},
		{method: "GET", admin: "/jobs/{job}", scope: scopeTenants, orScope: scopeClusters, summary: "Get a job's progress", handler: noBody(getJob)},
	}
}

const selectJobs = "SELECT * FROM queengate.deletion_jobs"

func listJobs(c *call) (wire.List[wire.Job], error) {
	return list[wire.Job](c, listing{
		sql: selectJobs, key: "started_at, id", desc: true, choices: map[string][]string{"state": {"running", "done"}},
	})
}

func getJob(c *call) (wire.Job, error) { return readJob(c, asID(c.r.PathValue("job"))) }

func readJob(c *call, id uuid.UUID) (wire.Job, error) {
	return one[wire.Job](c, "job", selectJobs+" WHERE id = $1", id)
}

func deleteTenant(c *call) (wire.Job, error) {
	if err := c.checkChoice("force", "true", "false"); err != nil {
		return wire.Job{}, err
	}
	operators, err := value[bool](c, "", "SELECT EXISTS (SELECT FROM queengate.users WHERE tenant_id = $1 AND is_operator)", c.tenant)
	if operators && !c.caller.has(scopeAll) {
		err = wire.Errorf(wire.Forbidden, "the tenant has operator accounts; deleting it needs a key with all scopes")
	}
	e := edit{c, err}
	e.set(operators, "", "SELECT queengate.require_other_operator(NULL, $1)", c.tenant)
	e.set(true, "", "SELECT queengate.set_tenant_status($1, 'deleting')", c.tenant)
	// Without clusters there is nothing to wipe, so the job finishes at once.
	e.set(true, "", "SELECT queengate.delete_tenant($1, $2) WHERE $2 OR NOT EXISTS (SELECT FROM queengate.clusters WHERE tenant_id = $1)",
		c.tenant, c.query.Get("force") == "true")
	if e.err != nil {
		return wire.Job{}, e.err
	}
	id := c.tenant
	// The stored response must outlive the tenant, or a late retry could delete a new tenant with the same slug.
	c.tenant = uuid.Nil
	return readJob(c, id)
}

func deleteCluster(c *call) (wire.Job, error) {
	if err := c.exec("", "SELECT queengate.set_cluster_status($1, 'deleting')", c.cluster); err != nil {
		return wire.Job{}, err
	}
	job, err := readJob(c, c.cluster)
	if err == nil {
		job.Warning, err = warnOfDeletion(c)
	}
	return job, err
}
