package billing

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/wait"
)

const (
	runInterval = 10 * time.Second
	stepTimeout = time.Minute // for one tenant's month, or one batch of a price change
)

// Run applies price changes, and issues statements as months end, until ctx ends.
func Run(ctx context.Context, log *slog.Logger, db DB) {
	repeat := func(task func(context.Context, DB) error, warning string) {
		failing := false
		for range wait.Every(ctx, runInterval) {
			err := task(ctx, db)
			if err != nil && !failing && ctx.Err() == nil {
				log.Warn(warning, "err", err)
			}
			failing = err != nil
		}
	}
	var pricing sync.WaitGroup
	defer pricing.Wait()
	pricing.Go(func() { repeat(applyPriceChanges, "cannot check for or apply price changes; will retry") })
	repeat(closeMonths, "cannot issue statements; will retry")
}

// sqlEnded selects each tenant's first month without a statement, if it has ended. Gateways get five minutes to save the
// last usage, and a month waits for its price changes. The first condition skips the time zone conversion until the month has ended somewhere.
const sqlEnded = `
	SELECT a.tenant_id, to_char(a.month, 'YYYY-MM'), t.time_zone, a.since, until, until
	FROM queengate.billing_accounts a JOIN queengate.billed_tenants t ON t.id = a.tenant_id, timezone(t.time_zone, a.month + interval '1 month') until
	WHERE a.month < (SELECT date_trunc('month', queengate.billing_clock() AT TIME ZONE 'UTC' + interval '1 day'))
		AND until <= (SELECT queengate.billing_clock() - interval '5 minutes')
		AND NOT EXISTS (SELECT FROM queengate.price_changes p WHERE p.since < until)`

// closeMonths closes all months that have ended. A tenant that fails does not hold up the others.
func closeMonths(ctx context.Context, db DB) error {
	listing, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	ended, err := query[month](listing, db, sqlEnded+" ORDER BY random()") // so that gateways share the work
	for _, m := range ended {
		for more := true; more && ctx.Err() == nil; {
			var failure error
			if more, failure = closeMonth(ctx, db, m.Tenant); failure != nil {
				err = cmp.Or(err, fmt.Errorf("tenant %s: %w", m.Tenant, failure))
			}
		}
	}
	return cmp.Or(err, ctx.Err())
}

// closeMonth closes a tenant's first open month, and reports whether it had ended.
func closeMonth(ctx context.Context, db DB, tenant uuid.UUID) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	ended, err := query[month](ctx, db, sqlEnded+" AND a.tenant_id = $1", tenant)
	if len(ended) == 0 {
		return false, err
	}
	m := ended[0]
	periods, err := m.periods(ctx, db, true)
	if err != nil {
		return false, err
	}
	late, err := m.adjustments(ctx, db)
	if err != nil {
		return false, err
	}
	_, err = query[struct{ Void any }](ctx, db, "SELECT queengate.close_billing_month($1, $2, $3, $4, $5)",
		tenant, m.Name, m.Zone, m.To, m.rate(periods, late).totals())
	return err == nil, err
}
