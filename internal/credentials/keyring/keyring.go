// Package keyring encrypts the secrets that gateways store in the control database, with keys that can be rotated.
package keyring

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
)

// Purposes of stored values. A new one also needs a kind in package secrets.
const (
	TOTP         = "queengate TOTP secrets"
	Webhooks     = "queengate webhook secrets 1"
	Certificates = "queengate certificate storage 1"
	Schedules    = "queengate schedule payloads 1"
	SSOSecrets   = "queengate single sign-on secrets 1"
	SSOFlows     = "queengate single sign-on cookies 1" // kept by browsers, not stored
	MailLinks    = "queengate queued links 1"           // not checked there, since a lost link can be requested again
)

// ErrWrongKey means that no configured key decrypts a value.
var ErrWrongKey = errors.New("encrypted with another key, or damaged")

// Ring encrypts with its first key and decrypts with any of them. It is safe for concurrent use.
type Ring []cipher.AEAD

// New derives an AES-256-GCM key for one purpose from each secret.
func New(purpose string, secrets ...[]byte) (Ring, error) {
	if len(secrets) == 0 {
		return nil, errors.New("secret storage needs an encryption key")
	}
	r := make(Ring, len(secrets))
	for i, secret := range secrets {
		key, err := hkdf.Key(sha256.New, secret, nil, purpose, 32)
		if err != nil {
			return nil, err
		}
		block, err := aes.NewCipher(key)
		if err != nil {
			return nil, err
		}
		if r[i], err = cipher.NewGCMWithRandomNonce(block); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// Encrypt binds the value to its name, so that it cannot be moved to another row.
func (r Ring) Encrypt(name string, plain []byte) []byte {
	return r[0].Seal(nil, nil, plain, []byte(name))
}

// Decrypt also returns the index of the key that matched.
func (r Ring) Decrypt(name string, value []byte) ([]byte, int, error) {
	for i, key := range r {
		if plain, err := key.Open(nil, nil, value, []byte(name)); err == nil {
			return plain, i, nil
		}
	}
	return nil, 0, fmt.Errorf("%s: %w", name, ErrWrongKey)
}
