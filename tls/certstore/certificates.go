package certstore

import (
	"context"
	"crypto/tls"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// Schedule is the order history of a name. The zero value means that it was never ordered.
type Schedule struct {
	DueAt       time.Time
	AttemptedAt time.Time
	CA          string
	Failures    int
}

const scheduleColumns = `due_at, attempted_at, ca, failures`

// Record is the stored state of a name.
type Record struct {
	Name    string
	Version uuid.UUID
	Bundle  []byte // encrypted; nil if there is no certificate or the caller has this version
	Schedule
}

// Digest returns a non-empty value that changes whenever a record does.
func (s *Store) Digest(ctx context.Context) (digest string, err error) {
	err = s.pool.QueryRow(ctx, `SELECT coalesce(sum(hash_record_extended(ROW(version, due_at, attempted_at, failures), 0)), 0)::text
		FROM queengate.certificates`).Scan(&digest)
	return digest, err
}

// Records returns every record, leaving out the bundles of known versions.
func (s *Store) Records(ctx context.Context, known []uuid.UUID) ([]Record, error) {
	rows, _ := s.pool.Query(ctx, `SELECT name, version, CASE WHEN known IS NULL THEN bundle END, `+scheduleColumns+`
		FROM queengate.certificates LEFT JOIN unnest($1::uuid[]) AS known ON known = version`, known)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Record])
}

// Schedule returns the current schedule of a name.
func (s *Store) Schedule(ctx context.Context, name string) (Schedule, error) {
	rows, _ := s.pool.Query(ctx, `SELECT `+scheduleColumns+` FROM queengate.certificates WHERE name = $1`, name)
	schedule, err := pgx.CollectOneRow(rows, pgx.RowToStructByPos[Schedule])
	if errors.Is(err, pgx.ErrNoRows) {
		return Schedule{}, nil
	}
	return schedule, err
}

// Decode decrypts and parses a record's bundle.
func (s *Store) Decode(name string, bundle []byte) (*tls.Certificate, error) {
	text, _, err := s.keys.Decrypt(name, bundle)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(text, text)
	return &pair, err
}

// BeginOrder makes sure that the name has a record. The outcome only updates it, so a domain or cluster that is deleted
// during the order leaves no key behind. cluster may be uuid.Nil.
func (s *Store) BeginOrder(ctx context.Context, name string, cluster uuid.UUID, ca string) error {
	return s.exec(ctx, `INSERT INTO queengate.certificates (name, cluster_id, ca, due_at) VALUES ($1, $2, $3, now())
		ON CONFLICT (name) DO UPDATE SET cluster_id = $2, ca = $3, due_at = now(), attempted_at = now()`, name, nullable(cluster), ca)
}

// SaveCertificate completes an order with a PEM chain and private key.
func (s *Store) SaveCertificate(ctx context.Context, name string, text []byte, notAfter, renewAt time.Time) error {
	return s.exec(ctx, `UPDATE queengate.certificates
		SET bundle = $2, version = DEFAULT, not_after = $3, due_at = $4, checked_at = now(), failures = 0, last_error = ''
		WHERE name = $1`, name, s.keys.Encrypt(name, text), notAfter, renewAt)
}

// SaveFailure completes a failed order. An earlier certificate stays.
func (s *Store) SaveFailure(ctx context.Context, name, reason string, retryIn time.Duration) error {
	return s.exec(ctx, `UPDATE queengate.certificates SET failures = failures + 1, last_error = left($2, 500), due_at = now() + $3
		WHERE name = $1`, name, reason, retryIn)
}

// ClaimRenewalCheck returns a certificate of the CA whose renewal information is older than maxAge, and marks it as
// checked. It returns fs.ErrNotExist if there is none.
func (s *Store) ClaimRenewalCheck(ctx context.Context, ca string, maxAge time.Duration) (Record, error) {
	rows, _ := s.pool.Query(ctx, `UPDATE queengate.certificates SET checked_at = now() WHERE name = (
			SELECT name FROM queengate.certificates
			WHERE ca = $1 AND checked_at < now() - $2::interval AND due_at > now() AND bundle IS NOT NULL AND failures = 0
			ORDER BY checked_at LIMIT 1 FOR UPDATE SKIP LOCKED)
		RETURNING name, version, bundle, `+scheduleColumns, ca, maxAge)
	r, err := pgx.CollectOneRow(rows, pgx.RowToStructByPos[Record])
	return r, notExist(err)
}

// Reschedule moves the renewal of a certificate, unless it has been replaced since r was read.
func (s *Store) Reschedule(ctx context.Context, r Record, at time.Time) error {
	return s.exec(ctx, `UPDATE queengate.certificates SET due_at = $3 WHERE name = $1 AND version = $2`, r.Name, r.Version, at)
}
