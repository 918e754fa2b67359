package control

import (
	"cmp"
	"context"
	"regexp"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

func auditRoutes() []route {
	return []route{
		{
			method: "GET", admin: "/audit", scope: scopeAudit, summary: "Read the audit log, newest first",
			query: paged("tenant", "cluster", "actor", "action", "from", "to", "q"), handler: noBody(listAudit),
		},
		{
			method: "GET", console: "/audit", role: roleAdmin, summary: "Read the cluster's audit log, newest first",
			query: paged("cluster", "actor", "action", "from", "to", "q"), keyScope: "audit", withoutCluster: true, handler: noBody(listAudit),
		},
		{
			method: "GET", admin: "/audit/feed", scope: scopeAudit, summary: "Follow the audit log without gaps, oldest first",
			query: paged("tenant", "cluster", "actor", "action", "from", "to", "q"), handler: noBody(readAuditFeed),
		},
		{
			method: "GET", console: "/audit/feed", role: roleAdmin, summary: "Follow the cluster's audit log without gaps, oldest first",
			query: paged("cluster", "actor", "action", "from", "to", "q"), keyScope: "audit", withoutCluster: true, handler: noBody(readAuditFeed),
		},
	}
}

// selectAudit joins the entries of the control plane, of failed logins and of queue operations, and names the actors and targets. Unless $1
// is true, actors who never belonged to the row's tenant appear only as "operator", and such targets have no name.
const selectAudit = `SELECT o.id, o.at, o.tenant_id, o.cluster_id, o.actor, o.actor_id, o.action, o.target, o.meta, o.stored_name, o.stored_at,
		(SELECT slug FROM queengate.tenants WHERE id = o.tenant_id) AS tenant,
		` + clusterSlug + ` AS cluster,
		coalesce(o.stored_name, (SELECT CASE WHEN $1 OR o.tenant_id = ANY (a.tenants) THEN a.name ELSE 'operator' END FROM ` + actors + `
			WHERE a.id = CASE WHEN o.actor_id ~ ` + uuidPattern + ` THEN o.actor_id::uuid END)) AS actor_name,
		` + targetID + ` AS target_id, ` + targetName + ` AS target_name
	FROM (SELECT id, at, tenant_id, cluster_id, actor, actor_id, action, target, meta, NULL::text AS stored_name, true AS administrative, at AS stored_at
		FROM queengate.operations
		UNION ALL
		SELECT *, NULL, true, at FROM queengate.login_failure_entries
		UNION ALL
		SELECT id, at, tenant_id, cluster_id, actor, actor_id, action, target, meta, actor_name, false, coalesce(stored_at, at)
		FROM queengate.data_operations) o
	WHERE o.action <> 'login_failed' OR o.at <= now()`

// searchAudit is the text of an entry in which q is searched.
const searchAudit = `concat_ws(' ', replace(action, '_', ' '), action, target,
	meta->>'email', meta->>'name', meta->>'host', meta->>'previous_host')`

// auditFlushWait bounds how long a listing waits for this gateway's newest entries.
const auditFlushWait = 2 * time.Second

func listAudit(c *call) (page wire.List[wire.AuditEntry], err error) {
	l, err := auditListing(c)
	if err != nil {
		return page, err
	}
	page, err = list[wire.AuditEntry](c, l)
	withholdJobErrors(c, page.Items)
	return page, err
}

var signatureParameter = regexp.MustCompile(`(^|&)signature=[^&]+`)

// withholdJobErrors removes the error texts that requests have quoted, as a filter or as the reason of a dead letter, unless
// the caller may read the payloads of the entry's cluster.
func withholdJobErrors(c *call, entries []wire.AuditEntry) {
	for _, e := range entries {
		if _, ofQueueAPI := e.Meta["route"]; !ofQueueAPI || e.ClusterID == c.cluster && c.caller.seesPayloads() {
			continue
		}
		if query, ok := e.Meta["query"].(string); ok {
			e.Meta["query"] = signatureParameter.ReplaceAllString(query, "${1}signature="+wire.ErrorWithheld)
		}
		request, _ := e.Meta["request"].(map[string]any)
		for name := range request {
			if strings.EqualFold(name, "error") {
				request[name] = wire.ErrorWithheld
			}
		}
	}
}

// auditListing selects the entries that the request may see and asks for, newest first.
func auditListing(c *call) (listing, error) {
	ctx, cancel := context.WithTimeout(c.ctx, auditFlushWait)
	defer cancel()
	_ = c.api.audit.Flush(ctx) // after a failure, the entries appear later
	operator := c.caller.has(scopeAudit)
	if c.console && c.cluster == uuid.Nil { // the user has no cluster, and may have only the billing role
		if owner, err := value[bool](c, "", "SELECT queengate.is_owner($1)", c.caller.user); err != nil || !owner {
			return listing{}, cmp.Or[error](err, errNotOwner)
		}
		c.caller.role = roleOwner
	}
	l := listing{
		sql: selectAudit, args: []any{operator}, key: "at, id", desc: true, filters: []string{"action"},
		search: searchAudit, searchAlso: searchTargetNames,
	}
	filterAuditCluster(c, &l)
	switch {
	case !c.console:
		l.filterOwner(c, "tenant")
	case c.caller.role >= roleTenantAdmin, c.caller.keyHas("audit:tenant"):
		l.where("tenant_id = ?", c.tenant)
		if !c.caller.clusterKey { // a user can select another cluster unless it has been deleted, but a key cannot
			l.where("cluster_id IS NULL OR cluster_id NOT IN (SELECT id FROM queengate.clusters WHERE tenant_id = "+l.arg(c.tenant)+
				" AND id <> ? AND status <> 'deleting')", c.cluster)
		}
		if !operator && !c.caller.keyHas("billing") {
			l.where("action NOT IN ('price_changed', 'tenant_external_id_set') OR (SELECT queengate.manages_billing(?))", c.caller.user)
		}
	default:
		l.where("tenant_id = ?", c.tenant) // for the feed's index
		l.where("cluster_id = ?", c.cluster)
	}
	if err := filterActor(c, &l); err != nil {
		return l, err
	}
	for name, condition := range map[string]string{"from": "at >= ?", "to": "at < ?"} {
		if text := c.query.Get(name); text != "" {
			at, err := time.Parse(time.RFC3339, text)
			if err != nil {
				return l, badField(name, "expected %s", timeRule)
			}
			l.where(condition, at)
		}
	}
	return l, nil
}
