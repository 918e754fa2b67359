package control

import (
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

func peopleRoutes() []route {
	return under("/tenants/{tenant}", scopeTenants|scopeUsers, roleOwner, []route{
		{
			method: "GET", console: "/people", clusterAdmins: true, query: paged("q"),
			summary: "List the tenant's people with their roles and invitations", handler: noBody(listPeople),
		},
		{method: "GET", console: "/people/{user}", clusterAdmins: true, summary: "Get a person with their API keys", handler: noBody(getPerson)},
		{
			method: "DELETE", console: "/people/{user}", freshLogin: true, query: removalChoices,
			summary: "End a person's ownership, roles and invitations in all clusters", handler: noBody(removePerson),
		},
	})
}

// person is a user of the tenant, a former user with a valid key, or an invited address.
type person struct {
	Email       string          `json:"email"`
	UserID      string          `json:"user_id,omitzero" doc:"Absent for someone who is only invited."`
	Left        bool            `json:"left,omitzero" doc:"They have left the tenant, but a key of theirs is valid. Their account is not described."`
	Name        string          `json:"name"`
	Owner       bool            `json:"owner"`
	OwnerSince  time.Time       `json:"owner_since,omitzero" doc:"Only owners and operators see it."`
	Billing     bool            `json:"billing,omitzero" doc:"Whether they manage billing. Only owners and operators see it."`
	TOTPEnabled bool            `json:"totp_enabled"`
	SSOLinked   bool            `json:"sso_linked" doc:"Whether they have linked the tenant's own provider."`
	LastLoginAt *time.Time      `json:"last_login_at" etag:"-"`
	Clusters    []personCluster `json:"clusters" doc:"Those in which they have a role, an invitation or a valid key."`

	Issuers []wire.MemberIssuer `json:"issuers,omitzero" doc:"The enabled ones that they created or changed. Absent in lists."`
}

type personCluster struct {
	ID       uuid.UUID     `json:"id"`
	Slug     string        `json:"slug"`
	Roles    []string      `json:"roles"`
	Invite   *wire.Invite  `json:"invite,omitzero"`
	KeyCount int           `json:"key_count" doc:"The active and pending API keys that they created, also through other keys."`
	Keys     []wire.APIKey `json:"keys,omitzero" doc:"The newest 1,000. Absent in lists, and for an operator key without the scope clusters."`

	Webhooks []wire.MemberWebhook `json:"webhooks,omitzero" doc:"The enabled ones that they created or changed. Absent like the keys."`
}

type personRemoval struct {
	Clusters []personCluster `json:"clusters" doc:"The roles and invitations that have ended, and the person's keys."`

	Issuers []wire.MemberIssuer `json:"issuers,omitzero" doc:"Those that were enabled and that the person created or changed."`
}

// selectPeople reads the tenant $1. With a cluster $2, it has only that cluster's members and invitations. An invitation never
// shows whether its address has an account outside that view. Of a user who has left the tenant, it has only the id, address and keys.
const selectPeople = `WITH clusters AS (
		SELECT id, slug FROM queengate.clusters WHERE tenant_id = $1 AND id = coalesce($2, id)
	), users AS (
		SELECT * FROM queengate.users u WHERE tenant_id = $1
			AND ($2 IS NULL OR EXISTS (SELECT FROM queengate.cluster_roles WHERE user_id = u.id AND cluster_id = $2))
	), roles AS (
		SELECT email, cluster_id, array_agg(role ORDER BY role) AS roles FROM queengate.cluster_roles r JOIN users u ON u.id = r.user_id
		WHERE r.tenant_id = $1 GROUP BY 1, 2
	), invites AS (
		SELECT email, cluster_id, (SELECT to_json(i) FROM (` + selectInvites + `(SELECT l.*) l) i) AS invite FROM queengate.login_links l
		WHERE cluster_id = ANY (ARRAY(SELECT id FROM clusters)) AND queengate.link_usable(l)
	), keys AS (
		SELECT email, cluster_id, creator_user, count(*) FROM queengate.api_keys JOIN queengate.users u ON u.id = creator_user
		WHERE (u.id IN (SELECT id FROM users) OR $2 IS NULL AND $1 = ANY (former_tenants))
			AND cluster_id = ANY (ARRAY(SELECT id FROM clusters)) AND ` + keyIsLive + ` GROUP BY 1, 2, 3
	), access AS (
		SELECT email, json_agg(json_build_object('id', c.id, 'slug', slug, 'roles', roles, 'invite', invite, 'key_count', count) ORDER BY slug) AS clusters,
			min(creator_user::text)::uuid AS creator_user
		FROM roles FULL JOIN invites USING (email, cluster_id) FULL JOIN keys USING (email, cluster_id) JOIN clusters c ON c.id = cluster_id GROUP BY 1
	)
	SELECT email::text, coalesce(u.id, creator_user) AS user_id, u.id IS NULL AND creator_user IS NOT NULL AS "left",
		name, totp_enabled, last_login_at, clusters, queengate.is_owner(u.id) AS owner,
		(SELECT created_at FROM queengate.tenant_owners WHERE user_id = u.id AND $2 IS NULL) AS owner_since,
		$2 IS NULL AND queengate.manages_billing(u.id) AS billing, queengate.sso_linked(u.id)
	FROM users u FULL JOIN access USING (email)`

// peopleArgs returns the arguments of selectPeople for what the caller may see.
func peopleArgs(c *call) []any {
	return []any{c.tenant, uuid.NullUUID{UUID: c.cluster, Valid: c.console && c.caller.role != roleOwner}}
}

func listPeople(c *call) (wire.List[person], error) {
	l := listing{sql: selectPeople, args: peopleArgs(c), key: "email", search: searchPeople}
	// A removed person's login stays in the tenant. In the console, only a search finds it.
	l.where("? OR clusters IS NOT NULL OR billing", !c.console || c.query.Get("q") != "")
	return list[person](c, l)
}

func getPerson(c *call) (person, error) {
	ref := c.r.PathValue("user")
	p, err := one[person](c, "person", selectPeople+" WHERE $3 IN (u.id, creator_user) OR email = queengate.stored_email($4, $5)",
		append(peopleArgs(c), asID(ref), ref, parse.OptionalEmail(ref))...)
	for i, cluster := range p.Clusters {
		if err == nil && cluster.KeyCount > 0 {
			p.Clusters[i].Keys, err = keysOfMember(c, cluster.ID, p.UserID)
		}
		if err == nil && p.UserID != "" {
			p.Clusters[i].Webhooks, err = webhooksOfMember(c, cluster.ID, p.UserID)
		}
	}
	if err == nil && p.UserID != "" {
		p.Issuers, err = issuersOfMember(c, p.UserID)
	}
	return p, err
}

func removePerson(c *call) (personRemoval, error) {
	revoke, err := revokesKeys(c)
	if err != nil {
		return personRemoval{}, err
	}
	p, err := getPerson(c)
	if err == nil {
		err = c.exec("", "SELECT queengate.remove_person($1, $2)", c.tenant, p.Email)
	}
	for _, cluster := range p.Clusters {
		if err == nil && revoke {
			err = revokeKeys(c, cluster.ID, p.UserID, cluster.Keys)
		}
		if err == nil {
			err = disableWebhooksIfAsked(c, cluster.Webhooks)
		}
	}
	if err == nil {
		err = disableIssuersIfAsked(c, p.Issuers)
	}
	return personRemoval{p.Clusters, p.Issuers}, err
}
