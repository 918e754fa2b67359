package control

import "github.com/queengate/queengate/wire"

// issuersOfMember returns the tenant's enabled issuers that a user has created or changed. The audit log is the only record of that.
// An operator key without the scopes for issuers gets none.
func issuersOfMember(c *call, user string) ([]wire.MemberIssuer, error) {
	if !c.console && !c.caller.has(issuerScopes) {
		return nil, nil
	}
	return value[[]wire.MemberIssuer](c, "", `SELECT json_agg(json_build_object('name', name, 'active', active) ORDER BY name)
		FROM queengate.issuers WHERE tenant_id = $1 AND active AND id::text IN (
			SELECT target FROM queengate.operations
			WHERE tenant_id = $1 AND actor_id = $2 AND action IN ('issuer_set', 'issuer_active_set'))`, c.tenant, user)
}

// disableIssuersIfAsked applies the parameter disable_issuers of a removal, and updates the issuers in place.
func disableIssuersIfAsked(c *call, issuers []wire.MemberIssuer) error {
	if c.query.Get("disable_issuers") != "true" {
		return c.checkChoice("disable_issuers", "true", "false")
	}
	if c.console && c.caller.role < roleTenantAdmin {
		return fieldError(wire.Forbidden, "disable_issuers", "needs "+roleDescriptions[roleTenantAdmin])
	}
	if !c.console {
		if err := c.require(issuerScopes); err != nil {
			return err
		}
	}
	for i := range issuers {
		if err := c.exec("", "SELECT queengate.set_issuer_active($1, $2, false)", c.tenant, issuers[i].Name); err != nil {
			return err
		}
		issuers[i].Active = false
	}
	return nil
}
