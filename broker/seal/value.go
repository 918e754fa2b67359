package seal

import "github.com/google/uuid"

// Value is a stored KV value, error text or trace data of a tenant. It may be plaintext.
type Value struct {
	Tenant uuid.UUID
	KVName string // the namespace, a slash and the key; "" for a text
	Stored []byte
}

// KVID returns what the envelope of the KV value with that KVName is bound to.
func KVID(name string) string { return "kv " + name }

// Key returns the id of the key that the value is encrypted with; ok is false for plaintext.
func (v *Value) Key() (id KeyID, ok bool) {
	if v.KVName != "" {
		return KeyOf(v.Stored)
	}
	if !IsText(string(v.Stored)) {
		return KeyID{}, false
	}
	envelopes, _ := SplitText(string(v.Stored))
	return KeyOf(envelopes[0])
}

// SealKV encrypts a KV value. The only error is ErrNoKey.
func SealKV(r *Ring, tenant uuid.UUID, name string, value []byte) ([]byte, error) {
	return r.Seal(nil, &Place{Tenant: tenant}, KVID(name), value)
}

// OpenValue returns the plaintext of a value, encrypted or not. It fails as Open does.
func OpenValue(r *Ring, v *Value) ([]byte, error) {
	if v.KVName == "" {
		text, err := OpenText(r, v.Tenant, string(v.Stored))
		return []byte(text), err
	}
	if !Is(v.Stored) {
		return v.Stored, nil
	}
	return r.Open(nil, &Place{Tenant: v.Tenant}, KVID(v.KVName), v.Stored)
}
