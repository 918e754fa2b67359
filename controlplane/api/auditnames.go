package control

// The audit log stores ids instead of personal data. This file has the SQL that finds their names for selectAudit.

const uuidPattern = `'^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$'`

// targets are the objects that entries name by id.
const targets = `(SELECT id, email::text AS name, former_tenants || tenant_id AS tenants, NULL::uuid AS cluster_id FROM queengate.users
	UNION ALL SELECT id, name::text, NULL, NULL FROM queengate.operator_keys
	UNION ALL SELECT id, name::text, NULL, cluster_id FROM queengate.billed_keys
	UNION ALL SELECT id, name::text, ARRAY[tenant_id], NULL FROM queengate.issuers
	UNION ALL SELECT id, email::text, NULL, cluster_id FROM queengate.login_links
	UNION ALL SELECT id, queengate.webhook_host(url), NULL, cluster_id FROM queengate.webhooks) t`

const actors = `(SELECT id, email::text AS name, former_tenants || tenant_id AS tenants FROM queengate.users
	UNION ALL SELECT id, name::text, NULL FROM queengate.operator_keys
	UNION ALL SELECT id, name::text, ARRAY(SELECT tenant_id FROM queengate.billed_clusters WHERE id = k.cluster_id) FROM queengate.billed_keys k) a`

// clusterSlug names the cluster of the entry o. The entry of a cluster's deletion never expires, and has its slug.
const clusterSlug = `coalesce((SELECT slug::text FROM queengate.clusters WHERE id = o.cluster_id),
	(SELECT d.target FROM queengate.operations d WHERE d.cluster_id = o.cluster_id AND d.action = 'cluster_deleted'
		ORDER BY d.at DESC LIMIT 1))`

// acceptedInvites names invitations by the users who accepted them, since that deletes the link.
const acceptedInvites = `(SELECT e.target AS id, e.at, e.tenant_id, e.cluster_id, u.email::text AS name FROM queengate.operations e
	JOIN queengate.users u ON u.id = CASE WHEN e.actor_id ~ ` + uuidPattern + ` THEN e.actor_id::uuid END
	WHERE e.action = 'invite_accepted' AND ($1 OR e.tenant_id = ANY (u.former_tenants || u.tenant_id))) i`

// targetID is what to look up for the entry o. A session is named by its user. Tenants choose the targets of queue operations,
// so those are never looked up.
const targetID = `CASE WHEN o.action = 'session_revoked' THEN o.meta->>'user' WHEN o.administrative THEN o.target END`

// targetName prefers the host that a webhook had at the time of the entry.
const targetName = `coalesce(
	CASE WHEN starts_with(o.action, 'webhook_') THEN o.meta->>'host' END,
	(SELECT t.name FROM ` + targets + ` WHERE t.id = CASE WHEN ` + targetID + ` ~ ` + uuidPattern + ` THEN (` + targetID + `)::uuid END
		AND ($1 OR o.tenant_id = ANY (t.tenants) OR t.cluster_id = o.cluster_id) LIMIT 1),
	(SELECT i.name FROM ` + acceptedInvites + ` WHERE o.action IN ('member_invited', 'invite_accepted')
		AND i.cluster_id = o.cluster_id AND i.at >= o.at AND i.id = o.target LIMIT 1))`

// searchTargetNames returns the condition that target_name contains q. It finds the objects with such a name once, and computes
// target_name only for their entries, to check that the reader may see it.
func searchTargetNames(c *call, l *listing, q string) string {
	matches, tenant := l.contains("name", q), l.arg(c.tenant)
	return `CASE WHEN target_id IN (
		SELECT t.id::text FROM ` + targets + ` WHERE CASE WHEN $1 OR ` + tenant + ` = ANY (t.tenants)
			OR t.cluster_id IN (SELECT id FROM queengate.billed_clusters WHERE tenant_id = ` + tenant + `) THEN ` + matches + ` END
		UNION ALL SELECT i.id FROM ` + acceptedInvites + ` WHERE ($1 OR i.tenant_id = ` + tenant + `) AND ` + matches + `
	) AND NOT (meta ? 'host' AND starts_with(action, 'webhook_')) THEN target_name IS NOT NULL END`
}
