package control

import "github.com/queengate/queengate/wire"

func billingRoleRoutes() []route {
	return under("/tenants/{tenant}", scopeTenants|scopeUsers, roleOwner, []route{
		{method: "GET", console: "/billing-role", summary: "Get who manages billing besides the owners", handler: noBody(getBillingRole)},
		{
			method: "PUT", console: "/billing-role", freshLogin: true,
			summary: "Switch the billing role on or off, and replace its members", handler: withBody(putBillingRole),
		},
	})
}

type billingRole struct {
	Enabled bool     `json:"enabled"`
	Members []string `json:"members" doc:"The email addresses of those who manage billing besides the owners."`
	Admins  []string `json:"admins" doc:"The admins of every cluster, without the owners. They are the members while the role is off."`
}

type billingRoleChange struct {
	Enabled bool     `json:"enabled"`
	Members []string `json:"members,omitzero" maxItems:"1000" doc:"Email addresses of users of the tenant. Default: those who manage billing now."`
}

func getBillingRole(c *call) (billingRole, error) {
	const users = "SELECT email::text FROM queengate.users u WHERE tenant_id = $1 AND NOT queengate.is_owner(u.id)"
	return one[billingRole](c, "tenant", `SELECT billing_role AS enabled,
			ARRAY(`+users+` AND queengate.manages_billing(u.id)
				UNION SELECT (queengate.account(user_id)).email FROM queengate.billing_members WHERE tenant_id = $1 ORDER BY 1) AS members,
			ARRAY(`+users+` AND queengate.administers_tenant(u.id) ORDER BY 1) AS admins
		FROM queengate.tenants WHERE id = $1`, c.tenant)
}

func putBillingRole(c *call, in billingRoleChange) (_ billingRole, err error) {
	var users []string // nil switches the role off
	if in.Enabled {
		users, err = findBillingMembers(c, in.Members)
	} else if len(in.Members) > 0 {
		err = badField("members", "the role has no members while it is off; leave them out")
	}
	e := edit{c, err}
	e.set(true, "members", "SELECT queengate.set_billing_role($1, $2)", c.tenant, users)
	return edited(e, getBillingRole)
}

// findBillingMembers returns the ids of the users with these addresses or, for nil, of those who manage billing now.
func findBillingMembers(c *call, emails []string) ([]string, error) {
	if emails == nil {
		current, err := getBillingRole(c)
		if err != nil {
			return nil, err
		}
		emails = current.Members
	}
	ids := []string{}
	for _, email := range emails {
		user, err := findTenantUser(c, email)
		if isNotFound(err) {
			return nil, fieldError(wire.NotFound, "members", "no user of this tenant has the address "+email+"; send an invitation")
		} else if err != nil {
			return nil, err
		}
		ids = append(ids, user.ID)
	}
	return ids, nil
}

// requireBilling refuses a console user who does not manage the billing of their tenant. Operators pass.
func (c *call) requireBilling() error {
	if c.caller.has(scopeAll) {
		return nil
	}
	allowed, err := value[bool](c, "", "SELECT queengate.manages_billing($1)", c.caller.user)
	if err == nil && !allowed {
		return wire.Errorf(wire.Forbidden, "this needs %s", roleDescriptions[roleBilling])
	}
	return err
}
