package bearer

import "time"

// Keys finds the keys that may have signed a token. Find gets the key id of the token's header, "" when it has none, and an
// accepted algorithm; it may block while keys are fetched. Its errors are *Refusal: UnknownKey, or KeysUnavailable.
//
// Generation changes with the set of keys: what was verified under another one must be verified again.
type Keys interface {
	Find(kid, alg string, now time.Time) ([]Key, error)
	Generation() uint64
}

// refresher is implemented by Keys that can be fetched again.
type refresher interface{ Refresh(now time.Time) }

// Ring holds keys by key id, exactly; "" is the key of tokens without one. It must not change once it is used.
type Ring map[string]Key

// Find implements Keys.
func (r Ring) Find(kid, _ string, _ time.Time) ([]Key, error) {
	if k, ok := r[kid]; ok {
		return []Key{k}, nil
	}
	return nil, Refuse(UnknownKey, nil)
}

// Generation implements Keys: a ring does not change.
func (Ring) Generation() uint64 { return 0 }

// Fixed is one key for all tokens, whatever key id they name.
type Fixed struct{ Key }

// Find implements Keys.
func (f Fixed) Find(string, string, time.Time) ([]Key, error) { return []Key{f.Key}, nil }

// Generation implements Keys.
func (Fixed) Generation() uint64 { return 0 }

// Split asks Secret for the key of algorithms with a shared secret and Public for all others; either may be nil when
// none of its algorithms is accepted.
type Split struct{ Secret, Public Keys }

// Find implements Keys.
func (s Split) Find(kid, alg string, now time.Time) ([]Key, error) {
	from := s.Public
	if Shared(alg) {
		from = s.Secret
	}
	if from == nil {
		return nil, Refuse(UnknownKey, nil)
	}
	return from.Find(kid, alg, now)
}

// Generation implements Keys: a secret does not change.
func (s Split) Generation() uint64 {
	if s.Public == nil {
		return 0
	}
	return s.Public.Generation()
}

// Refresh fetches the public keys again, if they are fetched.
func (s Split) Refresh(now time.Time) {
	if keys, ok := s.Public.(refresher); ok {
		keys.Refresh(now)
	}
}
