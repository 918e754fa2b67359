package control

import (
	"context"
	"net/http"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/wire"
)

// ownTenantRoutes let owners create and delete clusters and close the account, and let operators undo those deletions.
func ownTenantRoutes() []route {
	const clusterDeletion = "/clusters/{cluster}/deletion"
	return []route{
		{method: "GET", console: "/tenant", role: roleOwner, summary: "Get the tenant, and the plans for a new cluster", handler: noBody(getOwnTenant)},
		{
			method: "POST", console: "/tenant/deletion", role: roleOwner, freshLogin: true, status: http.StatusAccepted,
			summary: "Close the account: schedule the deletion of the tenant", prepare: flushBeforeDeletion, handler: withBody(closeTenant),
		},
		{method: "DELETE", console: "/tenant/deletion", role: roleOwner, summary: "Undo the closing of the account", handler: reopenTenant(getOwnTenant)},
		{
			method: "DELETE", admin: "/tenants/{tenant}/deletion", scope: scopeTenants,
			summary: "Undo a deletion that an owner has scheduled", handler: reopenTenant(getTenant),
		},
		{method: "GET", console: "/clusters", role: roleOwner, summary: "List the tenant's clusters", query: paged(), handler: noBody(listOwnClusters)},
		{
			method: "POST", console: "/clusters", role: roleOwner, status: http.StatusCreated, summary: "Create a cluster on a self-service plan",
			prepare: func(c *call) error { checkCells(c, ""); return nil }, handler: withBody(createOwnCluster),
		},
		{
			method: "POST", console: clusterDeletion, role: roleOwner, freshLogin: true, status: http.StatusAccepted,
			summary: "Schedule the deletion of a cluster", prepare: flushBeforeDeletion, handler: withBody(deleteOwnCluster),
		},
		{method: "DELETE", console: clusterDeletion, role: roleOwner, summary: "Undo the deletion of a cluster", handler: noBody(restoreOwnCluster)},
		{
			method: "DELETE", admin: clusterDeletion, scope: scopeClusters,
			summary: "Undo a deletion that an owner has scheduled", handler: noBody(restoreCluster),
		},
	}
}

func getOwnTenant(c *call) (wire.OwnTenant, error) {
	return one[wire.OwnTenant](c, "tenant", `SELECT slug, name, status, status_reason, delete_at,
			extract(epoch FROM queengate.undo_period())::integer / 86400 AS undo_days, coalesce(max_clusters, $3) AS max_clusters,
			queengate.counted_clusters(id) AS counted_clusters, queengate.new_cluster_obstacle(id, $2, $3) AS obstacle,
			ARRAY(SELECT to_json(p) FROM (`+selectPlans+`) p WHERE code IN (SELECT queengate.offered_for_new_clusters($2))
				ORDER BY queengate.is_priced(price), (price ->> 'monthly_fee')::numeric NULLS FIRST, code) AS plans,
			ARRAY(SELECT c.slug::text FROM queengate.clusters c JOIN queengate.plan_offers o USING (plan_code)
				WHERE c.tenant_id = $1 AND queengate.is_priced(o.price) ORDER BY 1) AS priced_clusters
		FROM queengate.tenants WHERE id = $1`, c.tenant, c.api.opts.Login.SignUpPlans(), c.api.opts.MaxClusters)
}

const selectOwnClusters = `SELECT c.id, c.slug, c.plan_code AS plan, queengate.effective_status(c.status, t.status) AS status,
		queengate.cluster_status_reason(c, t) AS status_reason, c.delete_at, c.created_at, NOT queengate.holds_place(c) AS place_freed
	FROM queengate.clusters c JOIN queengate.tenants t ON t.id = c.tenant_id WHERE t.id = $1`

func listOwnClusters(c *call) (wire.List[wire.OwnCluster], error) {
	return list[wire.OwnCluster](c, listing{sql: selectOwnClusters, args: []any{c.tenant}, key: "slug"})
}

func getOwnCluster(c *call) (wire.OwnCluster, error) {
	return one[wire.OwnCluster](c, "cluster", selectOwnClusters+" AND c.id = $2", c.tenant, c.cluster)
}

func createOwnCluster(c *call, in wire.OwnClusterCreate) (wire.OwnCluster, error) {
	id, err := value[uuid.UUID](c, "", "SELECT queengate.create_own_cluster($1, $2, $3, $4, $5, $6)",
		c.tenant, in.Name, in.Plan, c.api.opts.Login.SignUpPlans(), c.api.opts.MaxClusters, c.readyCells)
	if err != nil {
		return wire.OwnCluster{}, err
	}
	cluster, err := one[wire.OwnCluster](c, "cluster", selectOwnClusters+" AND c.id = $2", c.tenant, id)
	if err == nil {
		cluster.Warning, err = warnOfLostRights(c, id)
	}
	return cluster, err
}

// flushBeforeDeletion saves this gateway's usage while it still has a price.
func flushBeforeDeletion(c *call) error {
	c.flushUsage()
	return nil
}

func deleteOwnCluster(c *call, in wire.Confirmation) (wire.OwnCluster, error) {
	cluster, err := getOwnCluster(c)
	if err == nil {
		err = scheduleDeletion(c, optionalID(c.cluster), cluster.Slug, in)
	}
	if cluster, err = edited(edit{c, err}, getOwnCluster); err == nil {
		cluster.Warning, err = warnOfDeletion(c)
	}
	return cluster, err
}

func closeTenant(c *call, in wire.Confirmation) (wire.OwnTenant, error) {
	tenant, err := getTenant(c)
	if err == nil {
		err = scheduleDeletion(c, uuid.NullUUID{}, tenant.Slug, in)
	}
	return edited(edit{c, err}, getOwnTenant)
}

func scheduleDeletion(c *call, cluster uuid.NullUUID, slug string, in wire.Confirmation) error {
	if in.Confirm != slug {
		return badField("confirm", "expected the slug of the cluster or tenant that is to be deleted")
	}
	return c.exec("", "SELECT queengate.schedule_deletion($1, $2)", c.tenant, cluster)
}

// reopenTenant returns a handler that cancels the deletion of the tenant, and responds with get.
func reopenTenant[T any](get func(*call) (T, error)) handler {
	return noBody(func(c *call) (T, error) {
		return edited(edit{c, c.exec("", "SELECT queengate.undo_deletion($1, NULL)", c.tenant)}, get)
	})
}

func restoreCluster(c *call) (wire.Cluster, error) {
	cluster, err := edited(undoClusterDeletion(c), getCluster)
	if err == nil {
		cluster.Warning, err = warnOfLostRights(c, c.cluster)
	}
	return cluster, err
}

func restoreOwnCluster(c *call) (wire.OwnCluster, error) {
	cluster, err := edited(undoClusterDeletion(c), getOwnCluster)
	if err == nil {
		cluster.Warning, err = warnOfLostRights(c, c.cluster)
	}
	return cluster, err
}

// undoClusterDeletion applies the limit of clusters only in the console, because it does not bind operators.
func undoClusterDeletion(c *call) edit {
	e := edit{c: c}
	e.set(c.console, "", "SELECT queengate.check_place_for_undo($1, $2)", c.cluster, c.api.opts.MaxClusters)
	e.set(true, "", "SELECT queengate.undo_deletion($1, $2)", c.tenant, c.cluster)
	return e
}

const dueDeletionsInterval = 10 * time.Second

// startDueDeletions starts each scheduled deletion when its time has come, until ctx ends.
func (a *API) startDueDeletions(ctx context.Context) {
	failing := false
	for range wait.Every(ctx, dueDeletionsInterval) {
		err := purge(ctx, func(ctx context.Context) error {
			_, err := pg.Wrap(a.opts.Pool).Exec(ctx, "SELECT queengate.start_due_deletions()")
			return err
		})
		if err != nil && !failing && ctx.Err() == nil {
			a.opts.Log.Warn("cannot start scheduled deletions; will retry", "err", err)
		}
		failing = err != nil
	}
}
