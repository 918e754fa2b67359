package bearer

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"
)

// jwk is what we read of a JSON Web Key (RFC 7517); x5c, x5u and private parts are not looked at.
type jwk struct {
	Kty    string   `json:"kty"`
	Kid    string   `json:"kid,omitempty"`
	Alg    string   `json:"alg,omitempty"`
	Use    string   `json:"use,omitempty"`
	KeyOps []string `json:"key_ops,omitempty"`
	Crv    string   `json:"crv,omitempty"`
	N      string   `json:"n,omitempty"`
	E      string   `json:"e,omitempty"`
	X      string   `json:"x,omitempty"`
	Y      string   `json:"y,omitempty"`
}

const (
	// maxUsableBytes bounds the keys that are kept of one set, as JSON. It is enough for 250 RSA keys of 2,048 bits.
	maxUsableBytes = 128 << 10
	// maxReportedSkips bounds the unusable keys whose faults are reported.
	maxReportedSkips = 10
	// maxInlineBytes bounds a set that is part of an issuer's settings, which every gateway holds in memory.
	maxInlineBytes = 64 << 10
	// maxTokenCost bounds the keys that are tried for one token, and so the work for a forged one: 32 usual keys, or two of the costliest.
	maxTokenCost = 32
)

// keySet is the usable part of a JSON Web Key Set. Immutable once it is in use.
type keySet struct {
	keys       []Key
	text       []byte // the same keys as a JSON Web Key Set, without the members that are not read
	generation uint64
}

// candidates returns the keys that a token does not rule out, up to maxTokenCost. Both a token and a key may lack an id (RFC 7517, 4.5).
// Keys with the token's id come first.
func (s *keySet) candidates(kid, alg string) []Key {
	var named, others []Key
	for _, k := range s.keys {
		switch {
		case !k.Fits(alg):
		case k.id == kid:
			named = append(named, k)
		case k.id == "" || kid == "":
			others = append(others, k)
		}
	}
	keys := append(named, others...)
	cost := 0
	for i, k := range keys {
		cost += k.cost()
		if cost > maxTokenCost {
			return keys[:i]
		}
	}
	return keys
}

// parseSet reads a JSON Web Key Set: its keys that may verify tokens of one of algs, in its order. Others are left out,
// as RFC 7517 5 asks, and the first are reported in skipped; a shared secret is always left out. A set without a usable key is how
// its owner withdraws the last one. It is an error only if it has a malformed or private key, so that such a mistake does not replace a
// good set.
func parseSet(body []byte, algs []string) (set *keySet, skipped []error, err error) {
	var doc struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(body, &doc); err != nil || doc.Keys == nil {
		return nil, nil, errors.New("the response is not a JWKS")
	}
	var keys []Key
	var texts [][]byte
	room := maxUsableBytes
	for i, raw := range doc.Keys {
		k, text, err := parseKey(raw, algs)
		if err == nil && len(text) > room {
			skipped = append(skipped, fmt.Errorf("key %d and all after it: the keys take more than %d KiB", i, maxUsableBytes>>10))
			break
		}
		if err == nil {
			keys = append(keys, k)
			texts = append(texts, text)
			room -= len(text)
		} else if len(skipped) < maxReportedSkips {
			skipped = append(skipped, fmt.Errorf("key %d: %w", i, err))
		}
	}
	invalid := func(raw json.RawMessage) bool { return checkPublicKey(raw) != nil }
	if len(keys) == 0 && slices.ContainsFunc(doc.Keys, invalid) {
		return nil, nil, errors.Join(append([]error{fmt.Errorf("none of the %d keys can be used", len(doc.Keys))}, skipped...)...)
	}
	return &keySet{keys: keys, text: fmt.Appendf(nil, `{"keys":[%s]}`, bytes.Join(texts, []byte{','}))}, skipped, nil
}

// privateMembers are the members of private and symmetric keys (RFC 7518, section 6).
var privateMembers = []string{"d", "p", "q", "dp", "dq", "qi", "oth", "k"}

// CheckPublicSet checks a JSON Web Key Set that is to be stored. It must have no private or malformed key, and a key for one of
// the algorithms. Keys for encryption are ignored, so that a provider's set can be copied whole.
func CheckPublicSet(text []byte, algs []string) error {
	if len(text) > maxInlineBytes {
		return fmt.Errorf("expected at most %d KiB", maxInlineBytes>>10)
	}
	var doc struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &doc); err != nil {
		return errors.New("expected a JSON Web Key Set")
	}
	for i, raw := range doc.Keys {
		if err := checkPublicKey(raw); err != nil {
			return fmt.Errorf("key %d: %w", i, err)
		}
	}
	if set, _, err := parseSet(text, algs); err != nil || len(set.keys) == 0 {
		return fmt.Errorf("no key is for signatures with %s; list the keys' algorithm in algorithms", strings.Join(algs, " or "))
	}
	return nil
}

func checkPublicKey(raw json.RawMessage) error {
	var members map[string]json.RawMessage
	var j jwk
	if json.Unmarshal(raw, &members) != nil || json.Unmarshal(raw, &j) != nil {
		return errors.New("malformed")
	}
	for _, name := range privateMembers {
		if members[name] != nil {
			return fmt.Errorf("it is private, since it has %q; give only public keys", name)
		}
	}
	if j.Use == "enc" {
		return nil
	}
	pub, err := j.publicKey()
	if err == nil {
		_, err = newKey(pub)
	}
	return err
}

// parseKey returns a key that fits one of algs, and its JSON without the members that are not read.
func parseKey(raw json.RawMessage, algs []string) (Key, []byte, error) {
	var j jwk
	if err := json.Unmarshal(raw, &j); err != nil {
		return Key{}, nil, errors.New("malformed")
	}
	k, err := j.key()
	if err != nil {
		return Key{}, nil, err
	}
	if !slices.ContainsFunc(algs, k.Fits) {
		return Key{}, nil, errors.New("no accepted algorithm uses it")
	}
	text, err := json.Marshal(j)
	return k, text, err
}

func (j *jwk) key() (Key, error) {
	if j.Use != "" && j.Use != "sig" {
		return Key{}, errors.New("not for signatures")
	}
	if len(j.KeyOps) > 0 && !slices.Contains(j.KeyOps, "verify") {
		return Key{}, errors.New("not for verifying")
	}
	pub, err := j.publicKey()
	if err != nil {
		return Key{}, err
	}
	k, err := newKey(pub)
	if err == nil && j.Alg != "" {
		k, err = k.Only(j.Alg)
	}
	k.id = j.Kid
	return k, err
}

// decodeMember reads base64url. It accepts padding, which RFC 7515 forbids but several providers publish.
func decodeMember(text string) ([]byte, error) {
	return base64.RawURLEncoding.DecodeString(strings.TrimRight(text, "="))
}

func (j *jwk) publicKey() (any, error) {
	switch j.Kty {
	case "RSA":
		n, err := decodeMember(j.N)
		if err != nil {
			return nil, errors.New("malformed modulus")
		}
		e, err := decodeMember(j.E)
		exponent := new(big.Int).SetBytes(e)
		if err != nil || exponent.BitLen() > 31 {
			return nil, errors.New("malformed exponent")
		}
		return &rsa.PublicKey{N: new(big.Int).SetBytes(n), E: int(exponent.Int64())}, nil
	case "EC":
		return j.ecdsaKey()
	case "OKP":
		x, err := decodeMember(j.X)
		if j.Crv != "Ed25519" || err != nil || len(x) != ed25519.PublicKeySize {
			return nil, errors.New("want an Ed25519 point")
		}
		return ed25519.PublicKey(x), nil
	}
	return nil, errors.New("want the type RSA, EC or OKP") // oct is a shared secret: it has no place behind an address
}

func (j *jwk) ecdsaKey() (any, error) {
	curve := map[string]elliptic.Curve{"P-256": elliptic.P256(), "P-384": elliptic.P384(), "P-521": elliptic.P521()}[j.Crv]
	if curve == nil {
		return nil, errors.New("want the curve P-256, P-384 or P-521")
	}
	size := (curve.Params().BitSize + 7) / 8
	x, errX := decodeMember(j.X)
	y, errY := decodeMember(j.Y)
	if errX != nil || errY != nil || len(x) != size || len(y) != size {
		return nil, errors.New("malformed point")
	}
	return ecdsa.ParseUncompressedPublicKey(curve, slices.Concat([]byte{4}, x, y)) // checks that the point is on the curve
}
