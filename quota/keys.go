package quota

import (
	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/limit"
)

// keyAccount holds the buckets of an API key with its own limits, shared with its replacements after rotation, or those that
// the tokens of a named rule share. The cluster's mutex guards it, so that both are decided together.
type keyAccount struct {
	id       uuid.UUID        // plans.Key.LimitedAs
	lastKey  uuid.UUID        // the key that limits came from
	limits   *plans.KeyLimits // as applied last
	requests limit.Bucket     // set up by the first such limit
	messages limit.Bucket
	open     int   // admissions not yet ended
	touched  int64 // on the limiter's clock

	// In a fleet.
	requestsUpdate, messagesUpdate bucketUpdate
}

// bucket returns the bucket of a key's rate; nil when the key does not have that limit. k may be nil.
func (k *keyAccount) bucket(i limitID) *limit.Bucket {
	switch {
	case k == nil:
	case i == limitKeyRequests && k.limits.RequestsPerSecond != nil:
		return &k.requests
	case i == limitKeyMessages && k.limits.MessagesPerSecond != nil:
		return &k.messages
	}
	return nil
}

// update returns the pending update of a key's rate, or nil if k is nil.
func (k *keyAccount) update(i limitID) *bucketUpdate {
	switch {
	case k == nil:
		return nil
	case i == limitKeyRequests:
		return &k.requestsUpdate
	}
	return &k.messagesUpdate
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
		acc.configureKey(k, now)
	}
	return k
}

// updateKeyRates enables the per-key rules while some key has limits.
func (acc *account) updateKeyRates() {
	for _, i := range [...]limitID{limitKeyRequests, limitKeyMessages} {
		acc.active[i] = len(acc.keys) > 0 && acc.modes[i] != plans.Off
	}
}

// configureKey gives a key's buckets its rates, or this gateway's share of them. Balances are kept.
func (acc *account) configureKey(k *keyAccount, now int64) {
	l := k.limits
	if l.RequestsPerSecond != nil {
		acc.configureBucket(limitKeyRequests, &k.requests, l.RequestsPerSecond, l.RequestsBurst, now)
	}
	if l.MessagesPerSecond != nil {
		acc.configureBucket(limitKeyMessages, &k.messages, l.MessagesPerSecond, l.MessagesBurst, now)
	}
}

// idle reports that nothing of the key is worth keeping.
func (k *keyAccount) idle(now int64) bool {
	k.requests.Refill(now)
	k.messages.Refill(now)
	return k.open == 0 && k.requests.Full() && k.messages.Full()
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
