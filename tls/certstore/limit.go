package certstore

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"golang.org/x/time/rate"
)

// LimitError says that an order must wait for a rate limit.
type LimitError struct {
	Tenant uuid.UUID // uuid.Nil: the overall limit
	Wait   time.Duration
}

func (e *LimitError) Error() string {
	return fmt.Sprintf("order rate limit reached; next order in %v", e.Wait.Round(time.Second))
}

// AllowOrder takes a token from the overall bucket and, unless tenant is uuid.Nil, from the tenant's. If either is
// empty it takes none and returns a *LimitError. Limits are orders per hour, with an hour's worth as the burst. The
// levels are stored, so the limits hold across gateways and restarts.
func (s *Store) AllowOrder(ctx context.Context, tenant uuid.UUID, overall, perTenant int) error {
	return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		if err := takeToken(ctx, tx, uuid.Nil, overall); err != nil || tenant == uuid.Nil {
			return err
		}
		return takeToken(ctx, tx, tenant, perTenant)
	})
}

func takeToken(ctx context.Context, tx pgx.Tx, tenant uuid.UUID, perHour int) error {
	var emptyAt, now time.Time
	// The no-op update locks an existing row.
	err := tx.QueryRow(ctx, `INSERT INTO queengate.acme_order_buckets AS b (tenant_id, empty_at) VALUES ($1, 'epoch')
		ON CONFLICT (tenant_id) DO UPDATE SET empty_at = b.empty_at RETURNING empty_at, clock_timestamp()`,
		nullable(tenant)).Scan(&emptyAt, &now)
	if err != nil {
		return err
	}
	interval := time.Hour / time.Duration(perHour)
	bucket := rate.NewLimiter(rate.Every(interval), perHour)
	bucket.ReserveN(emptyAt, perHour)
	if wait := bucket.ReserveN(now, 1).DelayFrom(now); wait > 0 {
		return &LimitError{Tenant: tenant, Wait: wait}
	}
	emptyAt = now.Add(-time.Duration(bucket.TokensAt(now) * float64(interval)))
	_, err = tx.Exec(ctx, `UPDATE queengate.acme_order_buckets SET empty_at = $2 WHERE tenant_id IS NOT DISTINCT FROM $1`,
		nullable(tenant), emptyAt)
	return err
}

func nullable(id uuid.UUID) uuid.NullUUID { return uuid.NullUUID{UUID: id, Valid: id != uuid.Nil} }
