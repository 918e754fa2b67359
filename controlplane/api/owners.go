package control

import (
	"net/http"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

func ownerRoutes() []route {
	return under("/tenants/{tenant}", scopeTenants|scopeUsers, roleOwner, []route{
		{method: "GET", console: "/owners", summary: "List the tenant's owners", query: paged(), handler: noBody(listOwners)},
		{
			method: "POST", console: "/owners", freshLogin: true, status: http.StatusCreated,
			summary: "Make a user of the tenant an owner, and an admin of all its clusters", handler: withBody(addOwner),
		},
		{method: "DELETE", console: "/owners/{user}", freshLogin: true, summary: "End a user's ownership, and leave their roles", handler: noBody(removeOwner)},
	})
}

const selectOwners = `SELECT u.id AS user_id, u.email, u.name, o.created_at
	FROM queengate.tenant_owners o JOIN queengate.users u ON u.id = o.user_id WHERE o.tenant_id = $1`

func listOwners(c *call) (wire.List[wire.Owner], error) {
	return list[wire.Owner](c, listing{sql: selectOwners, args: []any{c.tenant}, key: "email"})
}

// findOwner resolves an id or an email address among the tenant's owners.
func findOwner(c *call, ref string) (wire.Owner, error) {
	return one[wire.Owner](c, "owner", selectOwners+" AND (u.id = $2 OR u.email = queengate.stored_email($3, $4))",
		c.tenant, asID(ref), ref, parse.OptionalEmail(ref))
}

type ownerGrant struct {
	wire.EmailAddress
	HandOver bool `json:"hand_over,omitzero" doc:"Also ends the caller's own ownership. If that is refused, nothing changes."`
}

func addOwner(c *call, in ownerGrant) (wire.Owner, error) {
	user, err := findTenantUser(c, in.Email)
	if err == nil {
		err = c.exec("email", "SELECT queengate.add_owner($1, $2)", c.tenant, user.ID)
	}
	if err == nil && in.HandOver {
		err = endOwnOwnership(c, user.ID)
	}
	if err != nil {
		return wire.Owner{}, err
	}
	return findOwner(c, user.ID)
}

func endOwnOwnership(c *call, successor string) error {
	caller, err := findOwner(c, c.caller.user.String())
	switch {
	case isNotFound(err):
		return badField("hand_over", "only an owner of the tenant can hand it over")
	case err != nil:
		return err
	case c.caller.user.String() == successor:
		return badField("email", "name another user to hand over to")
	}
	return c.exec("", "SELECT queengate.remove_owner($1, $2)", c.tenant, caller.UserID)
}

func removeOwner(c *call) (wire.OK, error) {
	owner, err := findOwner(c, c.r.PathValue("user"))
	if err != nil {
		return wire.OK{}, err
	}
	return c.act("SELECT queengate.remove_owner($1, $2)", c.tenant, owner.UserID)
}
