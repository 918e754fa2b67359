package control

import (
	"cmp"
	"time"

	"github.com/queengate/queengate/internal/credentials/keyrules"
	"github.com/queengate/queengate/wire"
)

// A key manager is an API key with the scope keys. Handlers check the key that it changes both before and after the change.
// The second check sees the stored result, with all defaults, and its failure rolls the transaction back.

// maxDailyKeys stops a looping script, since revoked keys stay in the database for years.
const maxDailyKeys = 1000

// loadManager reads the rights of a key that manages keys or webhooks. A write does so under the write lock, so a revocation or a new
// restriction applies at once, and a key that edits itself is compared with its rights before the edit.
func (c *call) loadManager() error {
	if !c.caller.clusterKey || !c.route.keyManagers && !c.route.writes() {
		return nil
	}
	return c.loadAPIKey()
}

// loadAPIKey reads the calling API key from the database, and records its use.
func (c *call) loadAPIKey() error {
	key, err := readKey(c, c.caller.key.String())
	if err != nil {
		return err
	}
	if key.Status != "active" {
		return wire.Errorf(wire.Unauthorized, "the API key is %s", key.Status)
	}
	c.caller.apiKey = &key
	if key.LastUsedAt != nil && time.Since(*key.LastUsedAt) < keyUseInterval {
		return nil
	}
	return c.exec("", "SELECT queengate.touch_api_keys(ARRAY[$1::uuid], now())", key.ID)
}

// checkManaged refuses a key manager that has fewer rights than key.
func checkManaged(c *call, key wire.APIKey) error {
	if !c.caller.clusterKey {
		return nil
	}
	if v := keyrules.Exceeds(key, *c.caller.apiKey); v != nil {
		return fieldError(wire.Forbidden, v.Field, "an API key cannot manage a key with more rights, and yours "+v.Reason)
	}
	return nil
}

// getManagedKey is getKey for a write. The keys of one rotation share their limits and restriction, and differ only in their
// expiry, so a key manager must outlast all of them.
func getManagedKey(c *call) (wire.APIKey, error) {
	key, err := getKey(c)
	if err != nil || !c.caller.clusterKey {
		return key, err
	}
	longest, err := one[wire.APIKey](c, "key", selectKeys+` AND (revoked_at IS NULL OR id = $2)
		AND coalesce(limited_as, id) = (SELECT coalesce(limited_as, id) FROM queengate.api_keys WHERE id = $2)
		ORDER BY expires_at DESC NULLS FIRST LIMIT 1`, c.cluster, key.ID)
	return key, cmp.Or(err, checkManaged(c, key), checkManaged(c, longest))
}

// checkDailyKeys applies only to key managers, so that people can still replace a leaked one.
func checkDailyKeys(c *call) error {
	if !c.caller.clusterKey {
		return nil
	}
	n, err := value[int](c, "", "SELECT count(*) FROM queengate.api_keys WHERE cluster_id = $1 AND created_at > now() - interval '24 hours'", c.cluster)
	if err == nil && n >= maxDailyKeys {
		return wire.Errorf(wire.Conflict, "%d keys were created for the cluster in the last 24 hours; try later, or use the dashboard", n)
	}
	return err
}
