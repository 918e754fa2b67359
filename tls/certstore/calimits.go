package certstore

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// MaxFailedValidations per name in any hour stays below the five at which Let's Encrypt refuses orders.
const MaxFailedValidations = 4

// ErrValidationLimit means that a name has used up its failed validations for now.
var ErrValidationLimit = errors.New("too many failed validations in the last hour")

const recentValidations = `ARRAY(SELECT at FROM unnest(l.validations) AS at WHERE at > now() - interval '1 hour' ORDER BY at DESC)`

// validatedName is the name that the CA validates, which a wildcard shares with its parent.
func validatedName(name string) string { return strings.TrimPrefix(name, "*.") }

// CALimit is where a name stands against the rate limits of a CA.
type CALimit struct {
	Wait              time.Duration // until an order may be placed; zero if now
	FailedValidations int           // in the last hour
}

// CALimit returns the state of a name. Renewals are exempt from a wait that applies to the whole account.
func (s *Store) CALimit(ctx context.Context, ca, name string, renewal bool) (limit CALimit, err error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	err = s.pool.QueryRow(ctx, `
		WITH v AS (SELECT `+recentValidations+` AS recent FROM queengate.acme_limits l WHERE ca = $1 AND name = $3)
		SELECT greatest(now(), (SELECT recent[$5] + interval '1 hour' FROM v), max(retry_at)) - now(),
			coalesce((SELECT cardinality(recent) FROM v), 0)
		FROM queengate.acme_limits WHERE ca = $1 AND (name = $2 OR name = '' AND NOT $4)`,
		ca, name, validatedName(name), renewal, MaxFailedValidations).Scan(&limit.Wait, &limit.FailedValidations)
	return limit, err
}

// BeginValidation counts a validation as failed before it starts, so that a crash cannot hide it, or returns
// ErrValidationLimit. The caller passes the result to EndValidation.
func (s *Store) BeginValidation(ctx context.Context, ca, name string) (began time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	err = s.pool.QueryRow(ctx, `INSERT INTO queengate.acme_limits AS l (ca, name, validations) VALUES ($1, $2, ARRAY[now()])
		ON CONFLICT (ca, name) DO UPDATE SET validations = clock_timestamp() || `+recentValidations+`
		WHERE cardinality(`+recentValidations+`) < $3 RETURNING validations[1]`, ca, validatedName(name), MaxFailedValidations).Scan(&began)
	if errors.Is(err, pgx.ErrNoRows) {
		return began, ErrValidationLimit
	}
	return began, err
}

// EndValidation dates a failed validation to now, and forgets one that succeeded or never reached the CA.
func (s *Store) EndValidation(ctx context.Context, ca, name string, began time.Time, failed bool) error {
	return s.exec(ctx, `UPDATE queengate.acme_limits
		SET validations = CASE WHEN $4 THEN array_replace(validations, $3, now()) ELSE array_remove(validations, $3) END
		WHERE ca = $1 AND name = $2`, ca, validatedName(name), began, failed)
}

// SaveRetryAfter records a wait that the CA has asked for. An empty name means the whole account.
func (s *Store) SaveRetryAfter(ctx context.Context, ca, name string, wait time.Duration) error {
	return s.exec(ctx, `INSERT INTO queengate.acme_limits AS l (ca, name, retry_at) VALUES ($1, $2, now() + $3)
		ON CONFLICT (ca, name) DO UPDATE SET retry_at = greatest(l.retry_at, excluded.retry_at)`, ca, name, wait)
}

// Postpone moves the order of a name that the CA's limits hold back, and adds the new time to the error that tenants see.
func (s *Store) Postpone(ctx context.Context, name string, cluster uuid.UUID, ca string, wait time.Duration) error {
	const prefix = "the CA's rate limits allow the next attempt at "
	note := prefix + time.Now().Add(wait).UTC().Format(time.RFC3339)
	return s.exec(ctx, `INSERT INTO queengate.certificates AS c (name, cluster_id, ca, due_at, last_error) VALUES ($1, $2, $3, now() + $4, $5)
		ON CONFLICT (name) DO UPDATE SET cluster_id = $2, ca = $3, due_at = excluded.due_at, attempted_at = now(),
			last_error = concat_ws('; ', nullif(rtrim(split_part(c.last_error, $6, 1), '; '), ''), $5)`,
		name, nullable(cluster), ca, wait, note, prefix)
}
