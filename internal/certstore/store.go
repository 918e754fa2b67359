// Package certstore keeps the ACME state that gateways share in the control database: certificates, certmagic's accounts
// and challenges, locks, and the order rate limits. Every value that may hold a private key is encrypted.
package certstore

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Timeout bounds a database call whose context may have no deadline.
const Timeout = 10 * time.Second

// ErrWrongKey means that no configured key decrypts a value.
var ErrWrongKey = errors.New("encrypted with another key, or damaged")

// Store is one gateway's access to the shared state. It is safe for concurrent use.
type Store struct {
	pool  *pgxpool.Pool
	keys  []cipher.AEAD
	lease time.Duration // a lock outlives a crashed holder by this long
	held  sync.Map      // lock name to *heldLock
}

// New returns a store that encrypts with the first secret and decrypts with any of them.
func New(pool *pgxpool.Pool, secrets ...[]byte) (*Store, error) {
	if len(secrets) == 0 {
		return nil, errors.New("certificate storage needs an encryption key")
	}
	s := &Store{pool: pool, lease: 30 * time.Second}
	for _, secret := range secrets {
		key, err := hkdf.Key(sha256.New, secret, nil, "queengate certificate storage 1", 32)
		if err != nil {
			return nil, err
		}
		block, err := aes.NewCipher(key)
		if err != nil {
			return nil, err
		}
		aead, err := cipher.NewGCMWithRandomNonce(block)
		if err != nil {
			return nil, err
		}
		s.keys = append(s.keys, aead)
	}
	return s, nil
}

// encrypt binds the value to its name, so that it cannot be moved to another row.
func (s *Store) encrypt(name string, plain []byte) []byte {
	return s.keys[0].Seal(nil, nil, plain, []byte(name))
}

// decrypt also returns the index of the key that matched.
func (s *Store) decrypt(name string, value []byte) ([]byte, int, error) {
	for i, key := range s.keys {
		if plain, err := key.Open(nil, nil, value, []byte(name)); err == nil {
			return plain, i, nil
		}
	}
	return nil, 0, fmt.Errorf("%s: %w", name, ErrWrongKey)
}

// Reencrypt rewrites the values of older keys with the first key. It skips values that it cannot decrypt, and returns
// ErrWrongKey if that is all of them.
func (s *Store) Reencrypt(ctx context.Context) error {
	var found, readable bool
	for _, table := range []struct{ read, write string }{
		{
			`SELECT key, value FROM queengate.acme_storage`,
			`UPDATE queengate.acme_storage SET value = $3 WHERE key = $1 AND value = $2`,
		},
		{
			`SELECT name, bundle FROM queengate.certificates WHERE bundle IS NOT NULL`,
			`UPDATE queengate.certificates SET bundle = $3, version = DEFAULT WHERE name = $1 AND bundle = $2`,
		},
	} {
		rows, _ := s.pool.Query(ctx, table.read) // CollectRows reports the error
		values, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct {
			Name  string
			Value []byte
		}])
		if err != nil {
			return err
		}
		for _, v := range values {
			plain, key, err := s.decrypt(v.Name, v.Value)
			found, readable = true, readable || err == nil
			if err != nil || key == 0 {
				continue
			}
			if err := s.exec(ctx, table.write, v.Name, v.Value, s.encrypt(v.Name, plain)); err != nil {
				return err
			}
		}
	}
	if found && !readable {
		return fmt.Errorf("stored certificates are %w", ErrWrongKey)
	}
	return nil
}

// Prune deletes what crashed gateways left behind, and expired certificates that no gateway tries to renew.
func (s *Store) Prune(ctx context.Context) error {
	return s.exec(ctx, `
		WITH locks AS (DELETE FROM queengate.acme_locks WHERE expires_at < now()),
		challenges AS (
			DELETE FROM queengate.acme_storage WHERE key LIKE '%/challenge_tokens/%' AND modified_at < now() - interval '1 hour')
		DELETE FROM queengate.certificates WHERE greatest(not_after, attempted_at) < now() - interval '7 days'`)
}

func (s *Store) exec(ctx context.Context, sql string, args ...any) error {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	_, err := s.pool.Exec(ctx, sql, args...)
	return err
}
