package control

import (
	"github.com/queengate/queengate/controlplane/login"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

func memberRoutes() []route {
	const member = "/members/{user}"
	return under("/clusters/{cluster}", scopeUsers, roleAdmin, []route{
		{method: "GET", console: "/members", summary: "List members", query: paged("q"), keyScope: "members", handler: noBody(listMembers)},
		{
			method: "POST", console: "/members", summary: "Set the roles of a user of the tenant", keyScope: "members",
			handler: withBody(grantMember),
		},
		{
			method: "DELETE", console: "/members", summary: "Remove a member by email address, and list their API keys",
			query:   removalChoices,
			handler: withBody(func(c *call, in wire.EmailAddress) (wire.MemberRemoval, error) { return removeMember(c, in.Email) }),
		},
		{
			method: "DELETE", console: member, summary: "Remove a member, and list their API keys", query: removalChoices,
			handler: noBody(func(c *call) (wire.MemberRemoval, error) { return removeMember(c, c.r.PathValue("user")) }),
		},
		{method: "GET", console: member, summary: "Get a member", handler: noBody(getMember)},
		{method: "PATCH", console: member, summary: "Change the roles of someone who is a member", handler: withBody(patchMember)},
		{method: "POST", console: member + "/reset", summary: "Issue a password reset link for a member", handler: noBody(resetMember)},
	})
}

const selectMembers = `SELECT u.id AS user_id, u.email, u.name, u.totp_enabled, u.last_login_at, g.roles[1] AS role, g.roles, g.granted_at,
		queengate.is_owner(u.id) AS owner
	FROM queengate.users u JOIN (SELECT user_id, array_agg(role ORDER BY role) AS roles, min(created_at) AS granted_at
		FROM queengate.cluster_roles WHERE cluster_id = $1 GROUP BY user_id) g ON g.user_id = u.id`

func listMembers(c *call) (wire.List[wire.Member], error) {
	return list[wire.Member](c, listing{sql: selectMembers, args: []any{c.cluster}, key: "email", search: searchPeople})
}

// findMember resolves an id or an email address among the cluster's members.
func findMember(c *call, ref string) (wire.Member, error) {
	return one[wire.Member](c, "member", selectMembers+" WHERE u.id = $2 OR u.email = queengate.stored_email($3, $4)",
		c.cluster, asID(ref), ref, parse.OptionalEmail(ref))
}

func (c *call) inTenant(user wire.User) bool {
	return user.TenantID != nil && *user.TenantID == c.tenant.String()
}

// findTenantUser responds alike to an unknown address and to one of another tenant.
func findTenantUser(c *call, email string) (wire.User, error) {
	user, err := findUser(c, email)
	if isNotFound(err) || err == nil && !c.inTenant(user) {
		err = fieldError(wire.NotFound, "email", "no user of this tenant has this address; send an invitation")
	}
	return user, err
}

func setMemberRoles(c *call, user string, roles []string) (wire.OK, error) {
	return c.act("SELECT queengate.set_member_roles($1, $2, $3)", c.cluster, user, roles)
}

func grantMember(c *call, in wire.MemberGrant) (wire.Member, error) {
	if (in.Role == "") == (len(in.Roles) == 0) {
		return wire.Member{}, badField("role", "set either role or roles")
	} else if in.Role != "" {
		in.Roles = []string{in.Role}
	}
	user, err := findTenantUser(c, in.Email)
	if err == nil {
		_, err = setMemberRoles(c, user.ID, in.Roles)
	}
	if err != nil {
		return wire.Member{}, err
	}
	return findMember(c, user.ID)
}

func getMember(c *call) (wire.Member, error) { return findMember(c, c.r.PathValue("user")) }

type memberPatch struct {
	Roles []string `json:"roles" enum:"admin,producer,consumer,viewer" minItems:"1" maxItems:"4"`
}

func patchMember(c *call, in memberPatch) (wire.Member, error) {
	member, err := getMember(c)
	if err == nil {
		_, err = setMemberRoles(c, member.UserID, in.Roles)
	}
	return edited(edit{c, err}, getMember)
}

// removalChoices are the query parameters of the routes that remove a person.
var removalChoices = []string{"revoke_keys", "disable_webhooks", "disable_issuers"}

func removeMember(c *call, ref string) (wire.MemberRemoval, error) {
	revoke, err := revokesKeys(c)
	if err != nil {
		return wire.MemberRemoval{}, err
	}
	member, err := findMember(c, ref)
	if err == nil {
		_, err = setMemberRoles(c, member.UserID, []string{})
	}
	if err != nil {
		return wire.MemberRemoval{}, err
	}
	keys, err := keysOfMember(c, c.cluster, member.UserID)
	if err == nil && revoke {
		err = revokeKeys(c, c.cluster, member.UserID, keys)
	}
	if err != nil {
		return wire.MemberRemoval{}, err
	}
	webhooks, err := webhooksOfMember(c, c.cluster, member.UserID)
	if err == nil {
		err = disableWebhooksIfAsked(c, webhooks)
	}
	if err != nil {
		return wire.MemberRemoval{}, err
	}
	issuers, err := issuersOfMember(c, member.UserID)
	if err == nil {
		err = disableIssuersIfAsked(c, issuers)
	}
	return wire.MemberRemoval{OK: true, Keys: keys, Webhooks: webhooks, Issuers: issuers}, err
}

func resetMember(c *call) (*wire.Link, error) {
	member, err := findMember(c, c.r.PathValue("user"))
	if err != nil {
		return nil, err
	}
	return issueReset(c, member.UserID, login.ResetTTL)
}
