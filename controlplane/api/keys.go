package control

import (
	"cmp"
	"net/http"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/credentials/keyrules"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/wire"
)

// maxKeys bounds the unrevoked keys that tenants can create for a cluster, because every gateway holds them in memory.
const maxKeys = 1000

func keyRoutes() []route {
	routes := under("/clusters/{cluster}", scopeClusters, roleAdmin, []route{
		{method: "GET", console: "/keys", summary: "List API keys, newest first", query: paged("q", "status", "creator"), handler: noBody(listKeys)},
		{method: "POST", console: "/keys", summary: "Create an API key", status: http.StatusCreated, handler: withBody(createKey)},
		{method: "GET", console: "/keys/{key}", summary: "Get an API key", handler: noBody(getKey)},
		{method: "PATCH", console: "/keys/{key}", summary: "Change an API key's own limits or its restriction", handler: withBody(patchKey)},
		{method: "DELETE", console: "/keys/{key}", summary: "Revoke an API key", handler: noBody(revokeKey)},
		{method: "POST", console: "/keys/{key}/rotate", summary: "Rotate an API key", status: http.StatusCreated, handler: withBody(rotateKey)},
	})
	for i := range routes {
		routes[i].keyManagers = true
	}
	return routes
}

const (
	selectKeys = `SELECT id, public_id, name, allowed_cidrs, rotated_from, revoked_at, last_used_at, created_at,
			coalesce(restricted -> 'scopes', to_jsonb(scopes)) AS scopes, restricted -> 'only' AS "only",
			nullif(not_before, '-infinity') AS not_before, nullif(expires_at, 'infinity') AS expires_at,
			CASE WHEN revoked_at IS NOT NULL THEN 'revoked' WHEN expires_at <= now() THEN 'expired'
				WHEN not_before > now() THEN 'pending' ELSE 'active' END AS status,
			json_strip_nulls(json_build_object('max_req_per_sec', max_req_per_sec, 'req_burst', req_burst,
				'max_msgs_per_sec', max_msgs_per_sec, 'msgs_burst', msgs_burst,
				'max_bytes_per_sec', max_bytes_per_sec, 'bytes_burst', bytes_burst)) AS limits,
			creator_user, creator_key, ` + keyCreator + ` AS created_by
		FROM queengate.api_keys k WHERE cluster_id = $1`
	keyIsLive = "revoked_at IS NULL AND coalesce(expires_at > now(), true)"
)

func listKeys(c *call) (wire.List[wire.APIKey], error) {
	l := listing{
		sql: selectKeys, args: []any{c.cluster}, key: "created_at, id", desc: true, search: "name || ' ' || public_id",
		choices: map[string][]string{"status": {"active", "pending", "expired", "revoked"}},
	}
	if err := filterCreator(c, &l); err != nil {
		return wire.List[wire.APIKey]{}, err
	}
	page, err := list[wire.APIKey](c, l)
	hideAddresses(c, page.Items...)
	return page, err
}

func getKey(c *call) (wire.APIKey, error) { return readKey(c, c.r.PathValue("key")) }

func readKey(c *call, ref string) (wire.APIKey, error) {
	key, err := one[wire.APIKey](c, "key", selectKeys+" AND (id = $2 OR public_id = $3)", c.cluster, asID(ref), ref)
	hideAddresses(c, key)
	return key, err
}

func createKey(c *call, in wire.APIKeyCreate) (wire.APIKey, error) {
	networks, bad := keyrules.ParseNetworks(in.AllowedCIDRs)
	if bad != nil {
		return wire.APIKey{}, invalid(bad)
	}
	if err := cmp.Or(checkYear("not_before", in.NotBefore), checkExpiry(in.ExpiresAt)); err != nil {
		return wire.APIKey{}, err
	}
	if err := checkRestriction(c, "only", in.Only, in.Scopes); err != nil {
		return wire.APIKey{}, err
	}
	if in.NotBefore != nil && in.ExpiresAt != nil && !in.ExpiresAt.After(*in.NotBefore) {
		return wire.APIKey{}, badField("expires_at", "must be after not_before")
	}
	if in.UniqueName {
		if err := checkKeyNameUnused(c, in.Name); err != nil {
			return wire.APIKey{}, err
		}
	}
	return mintKey(c, func(hash []byte, publicID string) error {
		id, err := value[uuid.UUID](c, "", `SELECT queengate.issue_api_key(
			p_cluster => $1, p_name => $2, p_hash => $3, p_public_id => $4, p_scopes => $5, p_not_before => $6, p_expires_at => $7,
			p_allowed_cidrs => $8, p_only => $9)`,
			c.cluster, in.Name, hash, publicID, in.Scopes, in.NotBefore, in.ExpiresAt, networks, in.Only)
		if err != nil {
			return err
		}
		return setKeyLimits(c, wire.APIKey{ID: id}, in.Limits)
	})
}

// checkKeyNameUnused runs under the write lock, so no other request can take the name before this one commits. Its error
// says nothing about the key that has the name.
func checkKeyNameUnused(c *call, name string) error {
	taken, err := value[bool](c, "", "SELECT EXISTS (SELECT FROM queengate.api_keys WHERE cluster_id = $1 AND name = $2 AND "+keyIsLive+")", c.cluster, name)
	if err == nil && taken {
		return fieldError(wire.Conflict, "name", "the cluster already has a key with this name; choose another name, or revoke that key")
	}
	return err
}

func rotateKey(c *call, in wire.APIKeyRotate) (wire.APIKey, error) {
	old, err := getManagedKey(c)
	if err := cmp.Or(err, checkExpiry(in.ExpiresAt)); err != nil {
		return old, err
	}
	return mintKey(c, func(hash []byte, publicID string) error {
		return c.exec("", "SELECT queengate.rotate_api_key($1, $2, $3, $4, make_interval(secs => coalesce($5, 86400)), $6)",
			c.cluster, old.ID, hash, publicID, in.OverlapSeconds, in.ExpiresAt)
	})
}

// mintKey generates a secret, has store register it and returns the key with the secret.
func mintKey(c *call, store func(hash []byte, publicID string) error) (key wire.APIKey, err error) {
	count, err := value[int](c, "", "SELECT count(*) FROM queengate.api_keys WHERE cluster_id = $1 AND revoked_at IS NULL", c.cluster)
	if err != nil {
		return key, err
	}
	if c.console && count >= maxKeys {
		return key, wire.Errorf(wire.Conflict, "the cluster already has %d keys; revoke unused and expired ones first", count)
	}
	if err := checkDailyKeys(c); err != nil {
		return key, err
	}
	secret, publicID, hash := auth.NewKey("live")
	if err := store(hash[:], publicID); err != nil {
		return key, err
	}
	if key, err = readKey(c, publicID); err != nil {
		return key, err
	}
	key.Key = secret
	return key, checkManaged(c, key)
}

func patchKey(c *call, in wire.APIKeyPatch) (wire.APIKey, error) {
	restricts := in.Only != nil || in.Unrestricted
	switch {
	case in.Limits == nil && !restricts:
		return wire.APIKey{}, badField("limits", "required, unless only or unrestricted is given")
	case in.Only != nil && in.Unrestricted:
		return wire.APIKey{}, badField("only", "cannot be combined with unrestricted")
	}
	key, err := getManagedKey(c)
	if err := cmp.Or(err, checkRestriction(c, "only", in.Only, key.Scopes)); err != nil {
		return key, err
	}
	e := edit{c, setKeyLimits(c, key, in.Limits)}
	e.set(restricts, "", "SELECT queengate.set_api_key_restriction($1, $2, $3)", c.cluster, key.ID, in.Only)
	return edited(e, getManagedKey)
}

func setKeyLimits(c *call, key wire.APIKey, limits wire.Limits) error {
	if err := checkLimits(c, "limits", limits, key.Limits, keyrules.LimitNames); err != nil || len(limits) == 0 {
		return err
	}
	return c.exec("", "SELECT queengate.set_api_key_limits($1, $2, $3)", c.cluster, key.ID, limits)
}

func revokeKey(c *call) (wire.OK, error) {
	key, err := getManagedKey(c)
	if err != nil || key.RevokedAt != nil {
		return wire.OK{OK: true}, err
	}
	return c.act("SELECT queengate.revoke_api_key($1, $2)", c.cluster, key.ID)
}

func checkExpiry(at *time.Time) error {
	if at != nil && !at.After(time.Now()) {
		return badField("expires_at", "must be in the future")
	}
	return checkYear("expires_at", at)
}

// checkYear keeps a time far from the years that RFC 3339 cannot express, even after time zone shifts and rotations.
func checkYear(field string, at *time.Time) error {
	if at != nil && (at.Year() < 2000 || at.Year() > 3000) {
		return badField(field, "expected a year from 2000 to 3000")
	}
	return nil
}
