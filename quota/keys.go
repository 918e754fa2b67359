package quota

import (
	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/limit"
)

// keyAccount holds the buckets of an API key with its own limits, shared with its replacements after rotation, or those that
// the tokens of a named rule share. The cluster's mutex guards it, so that both are decided together.
type keyAccount struct {
	id      uuid.UUID        // plans.Key.LimitedAs
	lastKey uuid.UUID        // the key that limits came from
	limits  *plans.KeyLimits // as applied last
	open    int              // admissions not yet ended
	touched int64            // on the limiter's clock

	// By limitID / 2.
	buckets [keyRateCount]limit.Bucket
	updates [keyRateCount]bucketUpdate // in a fleet
}

// key returns the account of an API key, with its limits applied, or nil if the key has none.
func (acc *account) key(key *plans.Key, now int64) *keyAccount {
	if key == nil || key.Limits == nil {
		return nil
	}
	k := acc.keys[key.LimitedAs]
	if k == nil {
		if acc.keys == nil {
			acc.keys = make(map[uuid.UUID]*keyAccount)
		}
		k = &keyAccount{id: key.LimitedAs, touched: now}
		acc.keys[key.LimitedAs] = k
		acc.updateKeyRates()
	}
	k.touched = max(k.touched, now)
	if k.limits != key.Limits {
		k.limits, k.lastKey = key.Limits, key.ID
		for _, i := range keyRates {
			acc.configure(i, k, now)
		}
	}
	return k
}

// updateKeyRates enables the per-key rules while some key has limits.
func (acc *account) updateKeyRates() {
	for _, i := range keyRates {
		acc.active[i] = len(acc.keys) > 0 && acc.modes[i] != plans.Off
	}
}

// idle reports that nothing of the key is worth keeping.
func (k *keyAccount) idle(now int64) bool {
	for i := range k.buckets {
		k.buckets[i].Refill(now)
		if !k.buckets[i].Full() {
			return false
		}
	}
	return k.open == 0
}

// forgetKeys drops the accounts of keys that are idle and have not been used lately.
func (acc *account) forgetKeys(now int64) {
	for id, k := range acc.keys {
		if now-k.touched >= idleAfter.Nanoseconds() && k.idle(now) {
			delete(acc.keys, id)
		}
	}
	acc.updateKeyRates()
}
