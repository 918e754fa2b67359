package control

import (
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

// keyCreator is the wire.KeyCreator of the key k.
const keyCreator = `CASE WHEN k.creator IS NOT NULL THEN json_build_object('kind', k.creator, 'user_id', k.creator_user,
	'email', (SELECT email FROM queengate.users WHERE id = k.creator_user),
	'former_member', k.creator_user IS NOT NULL AND NOT queengate.is_operator(k.creator_user)
		AND NOT EXISTS (SELECT FROM queengate.cluster_roles WHERE user_id = k.creator_user AND cluster_id = k.cluster_id),
	'lost_right', k.creator_user IS NOT NULL AND NOT queengate.is_operator(k.creator_user)
		AND ('billing' = ANY (k.scopes) AND NOT queengate.manages_billing(k.creator_user)
			OR 'audit:tenant' = ANY (k.scopes) AND NOT queengate.administers_tenant(k.creator_user)
			OR k.scopes && '{billing,audit:tenant}' AND NOT EXISTS (SELECT FROM queengate.users u JOIN queengate.clusters c USING (tenant_id)
				WHERE u.id = k.creator_user AND c.id = k.cluster_id)),
	'key_id', k.creator_key, 'key_name', (SELECT name FROM queengate.api_keys WHERE id = k.creator_key)) END`

// seesAddresses reports whether the caller of a key route can also learn members' addresses elsewhere.
func (c caller) seesAddresses() bool {
	return c.user != uuid.Nil || c.has(scopeUsers) || c.has(scopeAudit) || c.keyHas("audit")
}

// hideAddresses removes the addresses of creators, unless the caller may see them.
func hideAddresses(c *call, keys ...wire.APIKey) {
	for _, key := range keys {
		if key.CreatedBy != nil && !c.caller.seesAddresses() {
			key.CreatedBy.Email = ""
		}
	}
}

// filterCreator applies the parameter creator: a user's address, or the id of a user or key.
func filterCreator(c *call, l *listing) error {
	switch ref := c.query.Get("creator"); {
	case ref == "":
	case asID(ref) != uuid.Nil:
		l.where("? IN (creator_user, creator_key)", asID(ref))
	case !c.caller.seesAddresses():
		return fieldError(wire.Forbidden, "creator", "an email address needs the scope audit; use the user's id")
	default:
		// A mistyped address must not look like a member without keys.
		user, err := one[wire.User](c, "creator", `SELECT id FROM queengate.users
			WHERE email = queengate.stored_email($1, $2) AND $3 = ANY (former_tenants || tenant_id)`, ref, parse.OptionalEmail(ref), c.tenant)
		l.where("creator_user = ?", user.ID)
		return err
	}
	return nil
}

// keysOfMember returns the newest active and pending keys that a user has created, directly or through other keys: at most as many as
// a page. An operator key without the scope clusters gets none.
func keysOfMember(c *call, cluster uuid.UUID, user string) ([]wire.APIKey, error) {
	if !c.console && !c.caller.has(scopeClusters) {
		return nil, nil
	}
	return value[[]wire.APIKey](c, "", "SELECT coalesce(json_agg(r ORDER BY created_at DESC), '[]') FROM ("+
		selectKeys+" AND creator_user = $2 AND "+keyIsLive+" ORDER BY created_at DESC LIMIT $3) r", cluster, user, maxPageSize)
}

// revokesKeys reads and authorizes the parameter revoke_keys of a removal.
func revokesKeys(c *call) (bool, error) {
	revoke := c.query.Get("revoke_keys") == "true"
	if revoke && !c.console {
		return true, c.require(scopeClusters)
	}
	return revoke, c.checkChoice("revoke_keys", "true", "false")
}

// revokeKeys revokes all of a user's keys in a cluster, and updates the status of those that keysOfMember has listed.
func revokeKeys(c *call, cluster uuid.UUID, user string, listed []wire.APIKey) error {
	if len(listed) == 0 {
		return nil
	}
	var at time.Time
	for i := range listed {
		listed[i].Status, listed[i].RevokedAt = "revoked", &at
	}
	return c.db.QueryRow(c.ctx, `SELECT now(), count(queengate.revoke_api_key($1, id)) FROM unnest(ARRAY(
		SELECT id FROM queengate.api_keys WHERE cluster_id = $1 AND creator_user = $2 AND `+keyIsLive+`)) id`, cluster, user).Scan(&at, nil)
}
