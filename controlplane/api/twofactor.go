package control

import (
	"time"

	"github.com/queengate/queengate/wire"
)

func twoFactorRoutes() []route {
	members := under("/tenants/{tenant}", scopeTenants|scopeUsers, roleOwner, []route{
		{method: "GET", console: "/two-factor", summary: "Get whether members need a second factor", handler: noBody(getTwoFactorRule)},
		{
			method: "PUT", console: "/two-factor", freshLogin: true,
			summary: "Set whether members need a second factor", handler: withBody(setTwoFactorRule),
		},
		{
			method: "GET", console: "/two-factor/missing", query: paged(),
			summary: "List the members whom requiring a second factor blocks", handler: noBody(listUnenrolledMembers),
		},
	})
	return append(members, []route{
		{method: "GET", admin: "/two-factor", scope: scopeUsers, summary: "Get whether operators need a second factor", handler: noBody(getOperatorTwoFactorRule)},
		{method: "PUT", admin: "/two-factor", scope: scopeAll, summary: "Set whether operators need a second factor", handler: withBody(setOperatorTwoFactorRule)},
		{
			method: "GET", admin: "/two-factor/missing", scope: scopeUsers, query: paged(),
			summary: "List the operators without a second factor", handler: noBody(listUnenrolledOperators),
		},
	}...)
}

type twoFactorRule struct {
	Required bool `json:"required" doc:"Those without TOTP are logged out, and have no access until they set it up. Keys keep working."`
}

type unenrolledMember struct {
	UserID      string     `json:"user_id"`
	Email       string     `json:"email"`
	Name        string     `json:"name"`
	LastLoginAt *time.Time `json:"last_login_at"`
	UserAgent   string     `json:"user_agent,omitzero" doc:"Of the newest open session. It can reveal a script that logs in with a password."`
}

func getTwoFactorRule(c *call) (twoFactorRule, error) {
	return one[twoFactorRule](c, "tenant", "SELECT require_totp AS required FROM queengate.tenants WHERE id = $1", c.tenant)
}

func setTwoFactorRule(c *call, in twoFactorRule) (twoFactorRule, error) {
	return in, c.exec("", "SELECT queengate.set_totp_requirement($1, $2)", c.tenant, in.Required)
}

func getOperatorTwoFactorRule(c *call) (twoFactorRule, error) {
	return one[twoFactorRule](c, "setting", "SELECT queengate.operators_need_totp() AS required")
}

func setOperatorTwoFactorRule(c *call, in twoFactorRule) (twoFactorRule, error) {
	return in, c.exec("", "SELECT queengate.set_operator_totp_requirement($1)", in.Required)
}

const selectUnenrolled = `SELECT id AS user_id, email, name, last_login_at,
		(SELECT user_agent FROM queengate.open_sessions WHERE user_id = u.id ORDER BY created_at DESC LIMIT 1)
	FROM queengate.users u WHERE NOT totp_enabled`

func listUnenrolledOperators(c *call) (wire.List[unenrolledMember], error) {
	return list[unenrolledMember](c, listing{sql: selectUnenrolled + " AND is_operator", key: "email"})
}

func listUnenrolledMembers(c *call) (wire.List[unenrolledMember], error) {
	return list[unenrolledMember](c, listing{
		sql: selectUnenrolled + ` AND tenant_id = $1 AND NOT is_operator
				AND (EXISTS (SELECT FROM queengate.cluster_roles WHERE user_id = u.id) OR queengate.is_owner(id) OR queengate.manages_billing(id))`,
		args: []any{c.tenant}, key: "email",
	})
}
