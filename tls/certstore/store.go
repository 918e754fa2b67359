// Package certstore keeps the ACME state that gateways share in the control database: certificates, certmagic's accounts
// and challenges, locks, and the order rate limits. Every value that may hold a private key is encrypted.
package certstore

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/credentials/keyring"
	"github.com/queengate/queengate/internal/pg"
)

// Timeout bounds a database call whose context may have no deadline.
const Timeout = 10 * time.Second

// ErrWrongKey means that no configured key decrypts a value.
var ErrWrongKey = keyring.ErrWrongKey

// Store is one gateway's access to the shared state. It is safe for concurrent use.
type Store struct {
	pool  pg.Pool
	keys  keyring.Ring
	lease time.Duration // a lock outlives a crashed holder by this long
	held  sync.Map      // lock name to *heldLock
}

// New returns a store that encrypts with the first secret and decrypts with any of them.
func New(pool *pgxpool.Pool, secrets ...[]byte) (*Store, error) {
	keys, err := keyring.New(keyring.Certificates, secrets...)
	if err != nil {
		return nil, err
	}
	return &Store{pool: pg.Wrap(pool), keys: keys, lease: 30 * time.Second}, nil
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
			plain, key, err := s.keys.Decrypt(v.Name, v.Value)
			found, readable = true, readable || err == nil
			if err != nil || key == 0 {
				continue
			}
			if err := s.exec(ctx, table.write, v.Name, v.Value, s.keys.Encrypt(v.Name, plain)); err != nil {
				return err
			}
		}
	}
	if found && !readable {
		return fmt.Errorf("stored certificates are %w", ErrWrongKey)
	}
	return nil
}

// Prune deletes what crashed gateways left behind, CA limits that have run out, and expired certificates that no gateway tries to renew.
func (s *Store) Prune(ctx context.Context) error {
	return s.exec(ctx, `
		WITH locks AS (DELETE FROM queengate.acme_locks WHERE expires_at < now()),
		limits AS (DELETE FROM queengate.acme_limits WHERE retry_at < now() AND now() - interval '1 hour' > ALL (validations)),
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
