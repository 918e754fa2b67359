package plans

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// sqlRestrictedKeys is separate from sqlKeys so that earlier releases can still read the keys of a snapshot file. The row that
// sqlKeys returns for a restricted key has no scopes.
const sqlRestrictedKeys = `SELECT id, restricted
	FROM (SELECT * FROM queengate.api_keys WHERE revoked_at IS NULL AND restricted IS NOT NULL) AS restricted_keys`

// restrictedGrant is the rights of a restricted key or rule. The zero value grants nothing.
type restrictedGrant struct {
	scopes Scope
	roles  []Role
	only   *wire.Restriction
}

// parseRestrictedGrant parses the stored form. One with an unknown member grants nothing, because that member may be a condition.
func parseRestrictedGrant(text []byte) restrictedGrant {
	var stored struct {
		Scopes, Roles []string
		Only          *wire.Restriction
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if d.Decode(&stored) != nil || stored.Only == nil {
		return restrictedGrant{}
	}
	roles := slices.DeleteFunc(parseRoles(stored.Roles), func(r Role) bool { return r == RoleAdmin })
	return restrictedGrant{ParseScopes(stored.Scopes) &^ ScopeAdmin, roles, stored.Only}
}

func (c *catalogue) scanRestrictedKey(rows pgx.Rows) error {
	var id uuid.UUID
	var grant []byte
	if err := rows.Scan(&id, &grant); err != nil {
		return err
	}
	c.restrictedKeys[id] = parseRestrictedGrant(grant)
	return nil
}
