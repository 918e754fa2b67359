package plans

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/semaphore"

	"github.com/queengate/queengate/internal/pg"
)

// IssuerKeyStore keeps the public keys that were last fetched for each issuer in the control database, for all gateways.
// Safe for concurrent use.
type IssuerKeyStore struct {
	pool    pg.Pool
	loading *semaphore.Weighted // anyone can cause a load, so loads get one connection
}

// NewIssuerKeyStore returns a store. It does no I/O.
func NewIssuerKeyStore(pool *pgxpool.Pool) *IssuerKeyStore {
	return &IssuerKeyStore{pool: pg.Wrap(pool), loading: semaphore.NewWeighted(1)}
}

// Save stores a key set that was fetched age ago. It does nothing if a later one is stored, or if the issuer has been deleted or
// gets its keys in another way by now. Times are ages, so that the gateways' clocks need not agree.
func (s *IssuerKeyStore) Save(ctx context.Context, i *Issuer, set []byte, age time.Duration) error {
	_, err := s.pool.Exec(ctx, `INSERT INTO queengate.issuer_keys AS k (issuer_id, issuer, jwks_url, algorithms, jwks, fetched_at)
		SELECT id, issuer, $3, algorithms, $5, now() - $6::interval FROM queengate.issuers
			WHERE id = $1 AND issuer = $2 AND coalesce(jwks_url, '') = $3 AND algorithms = $4 FOR SHARE
		ON CONFLICT (issuer_id) DO UPDATE SET issuer = EXCLUDED.issuer, jwks_url = EXCLUDED.jwks_url, algorithms = EXCLUDED.algorithms,
			jwks = EXCLUDED.jwks, fetched_at = EXCLUDED.fetched_at
		WHERE k.fetched_at < EXCLUDED.fetched_at`, i.ID, i.URL, i.KeysURL, i.Algorithms, set, age)
	return err
}

// SaveFailure is Save for the cause of a failed fetch, which the tenant may see.
func (s *IssuerKeyStore) SaveFailure(ctx context.Context, i *Issuer, cause string, age time.Duration) error {
	_, err := s.pool.Exec(ctx, `INSERT INTO queengate.issuer_failures AS f (issuer_id, cause, failed_at)
		SELECT id, $5, now() - $6::interval FROM queengate.issuers
			WHERE id = $1 AND issuer = $2 AND coalesce(jwks_url, '') = $3 AND algorithms = $4 FOR SHARE
		ON CONFLICT (issuer_id) DO UPDATE SET cause = EXCLUDED.cause, failed_at = EXCLUDED.failed_at
		WHERE f.failed_at < EXCLUDED.failed_at`, i.ID, i.URL, i.KeysURL, i.Algorithms, cause, age)
	return err
}

// Load returns the issuer's stored key set and its age, or nil if there is none for its current settings.
func (s *IssuerKeyStore) Load(ctx context.Context, i *Issuer) (set []byte, age time.Duration, err error) {
	if err := s.loading.Acquire(ctx, 1); err != nil {
		return nil, 0, err
	}
	defer s.loading.Release(1)
	err = s.pool.QueryRow(ctx, `SELECT jwks, greatest(now() - fetched_at, '0') FROM queengate.issuer_keys
		WHERE issuer_id = $1 AND issuer = $2 AND jwks_url = $3 AND algorithms = $4`, i.ID, i.URL, i.KeysURL, i.Algorithms).Scan(&set, &age)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, 0, nil
	}
	return set, age, err
}
