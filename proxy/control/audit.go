package control

import (
	"context"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/queengate/queengate/internal/parse"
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
			query: paged("cluster", "actor", "action", "from", "to", "q"), keyScope: "audit", handler: noBody(listAudit),
		},
		{
			method: "GET", admin: "/audit/feed", scope: scopeAudit, summary: "Follow the audit log without gaps, oldest first",
			query: paged("tenant", "cluster", "actor", "action", "from", "to", "q"), handler: noBody(readAuditFeed),
		},
		{
			method: "GET", console: "/audit/feed", role: roleAdmin, summary: "Follow the cluster's audit log without gaps, oldest first",
			query: paged("cluster", "actor", "action", "from", "to", "q"), keyScope: "audit", handler: noBody(readAuditFeed),
		},
	}
}

// selectAudit joins the entries of the control plane, of failed logins and of queue operations, and names the actors and targets. Unless $1
// is true, actors who never belonged to the row's tenant appear only as "operator", and such targets have no name.
const selectAudit = `SELECT o.id, o.at, o.tenant_id, o.cluster_id, o.actor, o.actor_id, o.action, o.target, o.meta, o.stored_name, o.stored_at,
		(SELECT slug FROM queengate.tenants WHERE id = o.tenant_id) AS tenant,
		(SELECT slug FROM queengate.clusters WHERE id = o.cluster_id) AS cluster,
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
	l := listing{
		sql: selectAudit, args: []any{operator}, key: "at, id", desc: true, filters: []string{"action"},
		search: "concat_ws(' ', replace(action, '_', ' '), action, target, meta->>'email', meta->>'name')", searchAlso: searchTargetNames,
	}
	l.filterOwner(c, "cluster")
	switch {
	case !c.console:
		l.filterOwner(c, "tenant")
	case c.caller.role == roleTenantAdmin, c.caller.keyHas("audit:tenant"):
		l.where("tenant_id = ?", c.tenant)
		if !c.caller.clusterKey { // a user can select another cluster, but a key cannot
			l.where("cluster_id = ? OR cluster_id IS NULL", c.cluster)
		}
		if !operator && !c.caller.keyHas("billing") {
			l.where("action NOT IN ('price_changed', 'tenant_external_id_set') OR (SELECT queengate.manages_billing(?))", c.caller.user)
		}
	default:
		l.where("tenant_id = ?", c.tenant) // for the feed's index
		l.where("cluster_id = ?", c.cluster)
	}
	switch actor := c.query.Get("actor"); actor {
	case "":
	case "user", "api_key", "token", "control_plane", "system":
		l.where("actor = ?", actor)
	default:
		if utf8.RuneCountInString(actor) > maxSearchLength {
			return l, badField("actor", "expected at most %d characters", maxSearchLength)
		}
		named := listing{args: []any{actor, operator, c.tenant, parse.OptionalEmail(actor)}}
		folded, fold := named.foldCase(actor)
		ids, err := value[[]string](c, "actor", "SELECT ARRAY(SELECT id::text FROM "+actors+" WHERE ("+fold("name")+" = "+folded+
			" OR name = queengate.stored_email($1, $4)) AND ($2 OR $3 = ANY (tenants)))", named.args...)
		if err != nil {
			return l, err
		}
		folded, fold = l.foldCase(actor)
		l.where("actor_id = ANY (?) OR "+fold("stored_name")+" = "+folded, append(ids, actor, strings.ToLower(actor)))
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
