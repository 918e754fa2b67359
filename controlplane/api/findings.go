package control

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/wire"
)

// findingRoutes show all clusters to an operator, and its own to a tenant. They read what the monitor has stored, and ask no broker.
func findingRoutes() []route {
	docs := map[string]string{"kind": "One of " + strings.Join(findingKinds, ", ") + ".", "severity": "critical or warning."}
	return []route{
		{
			method: "GET", admin: "/findings", scope: scopeUsage, query: paged("tenant", "cluster", "kind", "severity"), parameterDocs: docs,
			summary: "List what needs attention in all clusters, worst first", handler: noBody(listFindings),
		},
		{
			method: "GET", console: "/findings/all", role: roleMember, apiKeys: true, query: paged("kind", "severity"), parameterDocs: docs,
			summary: "List the cluster's findings as of the last check, worst first", handler: noBody(listFindings),
		},
		{
			method: "GET", admin: "/backlogs", scope: scopeUsage, query: paged("tenant", "cluster"),
			summary: "List the queues of all clusters that have unfinished or dead jobs, largest backlog first", handler: noBody(listBacklogs),
		},
		{
			method: "GET", admin: "/metrics", scope: scopeUsage, text: prometheusType,
			summary: "Get the backlogs and usage of all clusters in the Prometheus format", handler: handler{emptyBody, emptyBody, getAllMetrics},
		},
	}
}

// findingKinds leaves out the kind that is about a whole cell.
var findingKinds = slices.DeleteFunc(slices.Sorted(maps.Keys(findings.Kinds)), func(k string) bool { return k == findings.Maintenance })

// liveClusters leaves out the clusters that are being deleted, which the monitor no longer reads.
const liveClusters = `(SELECT c.id AS cluster_id, c.slug::text AS cluster, t.id AS tenant_id, t.slug AS tenant
	FROM queengate.clusters c JOIN queengate.tenants t ON t.id = c.tenant_id WHERE 'deleting' NOT IN (c.status, t.status))`

// selectFindings has only the worst finding about each limit of a cluster. Its link is still relative to the dashboard.
const selectFindings = `SELECT c.*, f.* FROM ` + liveClusters + ` c, LATERAL (
		SELECT DISTINCT ON (coalesce("limit", id) COLLATE "C")
			id, kind, severity, text, queue, "group", "limit", last_seen_at, page AS link, rank, -size AS size_order
		FROM queengate.current_findings s, jsonb_to_recordset(s.findings) f (id text, kind text, severity text, text text, page text,
			queue text, "group" text, "limit" text, last_seen_at text, rank integer, size bigint)
		WHERE s.cluster_id = c.cluster_id ORDER BY coalesce("limit", id) COLLATE "C", rank) f`

func listFindings(c *call) (page wire.List[wire.Finding], err error) {
	l := listing{
		sql: selectFindings, key: "rank, size_order, cluster, id",
		choices: map[string][]string{"kind": findingKinds, "severity": {findings.Critical, findings.Warning}},
	}
	if err := l.filterExistingOwners(c); err != nil {
		return page, err
	}
	if c.console {
		l.where("cluster_id = ?", c.cluster)
	}
	if c.caller.clusterKey { // it has the operator's reason, which may concern money
		l.where("kind <> ?", findings.Status)
	}
	page, err = list[wire.Finding](c, l)
	for i := range page.Items {
		f := &page.Items[i]
		f.Link = findings.Link(f.Link, f.Cluster)
	}
	return page, err
}

const selectBacklogs = `SELECT c.*, b.measured_at, q.*, -coalesce(q.pending, 0) AS size_order
	FROM ` + liveClusters + ` c JOIN queengate.backlogs b USING (cluster_id), jsonb_to_recordset(b.backlog -> 'queues')
		q (queue text, pending bigint, delayed bigint, dead_letters bigint, oldest_seconds bigint, oldest_group text)
	WHERE greatest(q.pending, q.delayed, q.dead_letters) > 0`

func listBacklogs(c *call) (page wire.List[wire.QueueBacklog], err error) {
	l := listing{sql: selectBacklogs, key: "size_order, cluster, queue"}
	if err := l.filterExistingOwners(c); err != nil {
		return page, err
	}
	return list[wire.QueueBacklog](c, l)
}

// filterExistingOwners applies the parameters tenant and cluster. It refuses an unknown name, since an empty list would read as good news.
func (l *listing) filterExistingOwners(c *call) (err error) {
	for _, kind := range []string{"tenant", "cluster"} {
		if ref := c.query.Get(kind); ref != "" {
			id, findErr := c.find(kind, ref)
			l.where(kind+"_id = ?", id)
			err = cmp.Or(err, findErr)
		}
	}
	return err
}
