// Package billing turns usage and plan history into costs, forecasts and monthly statements (docs/operations/billing.md).
//
// It reads the control database and its clock. A month's only write is one call of close_billing_month, so a crash leaves a month
// either closed or untouched, and any number of gateways may try at once.
package billing

import (
	"cmp"
	"context"
	"maps"
	"math/big"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/controlplane/billing/money"
	"github.com/queengate/queengate/wire"
)

// DB is a pool of the control database.
type DB interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

func query[T any](ctx context.Context, db DB, sql string, args ...any) ([]T, error) {
	rows, _ := db.Query(ctx, sql, args...) // CollectRows reports the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[T])
}

// month is one tenant's billing month. Times in this package are whole seconds.
type month struct {
	Tenant     uuid.UUID
	Name, Zone string
	From, To   time.Time
	Now        time.Time // storage and fees are counted up to this time
}

func (m month) seconds() int64 { return seconds(m.From, m.To) }

func seconds(from, to time.Time) int64 { return max(0, to.Unix()-from.Unix()) }

// period is the part of a month in which a cluster had one plan at one price, with its usage.
type period struct {
	ID            int64
	ClusterID     uuid.UUID
	Cluster, Plan string
	Price         wire.Price // zero without one
	From, To      time.Time
	Current       bool // the cluster still has this plan and price
	Messages      int64
	ByteMonths    int64
}

func (p period) seconds() int64 { return seconds(p.From, p.To) }

// sqlPeriods selects the periods of the tenant's clusters that have ever had a price. A period of less than a second can still
// have messages.
//
// Each hour's highest storage sample counts for the part of the hour that lies in the period. With $6, periods share the samples
// of an hour and pass fractions of a byte-month on, so that a change of plan does not alter the cluster's sum.
const sqlPeriods = `
	SELECT h.id, h.cluster_id, h.cluster, h.plan, coalesce(h.price::jsonb, '{}'), greatest(h.since, $2), least(h.until, $3), h.until IS NULL, u.messages,
		(div(sum(byte_seconds) OVER earlier, $5::bigint) - div(sum(byte_seconds) OVER earlier - byte_seconds, $5::bigint))::bigint
	FROM queengate.plan_history h, LATERAL (
		SELECT coalesce(sum(messages), 0)::bigint AS messages, coalesce(sum(bytes * greatest(0, extract(epoch FROM
			least(hour + interval '1 hour', h.until, $3, $4) - greatest(hour, h.since)))), 0) AS byte_seconds
		FROM (
			SELECT hour, sum(messages) FILTER (WHERE near.id = h.id) AS messages, max(retained_bytes)::numeric + coalesce(max(kv_bytes), 0) AS bytes
			FROM queengate.plan_history near, LATERAL (
				SELECT hour, messages, retained_bytes, kv_bytes FROM queengate.billable_usage WHERE history_id = near.id
				UNION ALL
				SELECT starts[2] AT TIME ZONE 'UTC', n[6], n[9], n[10] FROM queengate.usage_pending WHERE cluster_id = h.cluster_id AND history_id = near.id) r
			WHERE near.cluster_id = h.cluster_id AND hour >= $2 AND hour < $3 AND (near.id = h.id OR $6
				AND near.since < coalesce(h.until, $3) + interval '1 hour' AND coalesce(near.until, $3) > h.since - interval '1 hour')
			GROUP BY hour) hours) u
	WHERE h.cluster_id IN (SELECT cluster_id FROM queengate.plan_history WHERE tenant_id = $1 AND price IS NOT NULL)
		AND h.since < $3 AND (h.until IS NULL OR h.until > $2 OR h.since >= $2)
	WINDOW earlier AS (PARTITION BY h.cluster_id, CASE WHEN NOT $6 THEN h.id END ORDER BY h.id)
	ORDER BY h.id`

// periods loads the month's periods. pooled is false only for a month whose statement has lines that are not pooled.
func (m month) periods(ctx context.Context, db DB, pooled bool) ([]period, error) {
	return query[period](ctx, db, sqlPeriods, m.Tenant, m.From, m.To, m.Now, m.seconds(), pooled)
}

// scale returns n × numerator / denominator, rounded up.
func scale(n, numerator, denominator int64) int64 {
	v := big.NewInt(n)
	v.Mul(v, big.NewInt(numerator)).Add(v, big.NewInt(denominator-1))
	return v.Quo(v, big.NewInt(denominator)).Int64()
}

// charges holds lines by currency.
type charges map[string][]wire.StatementLine

// rate prices periods, and appends the adjustments.
func (m month) rate(periods []period, adjustments charges) charges {
	c := charges{}
	for _, p := range m.pools(periods) {
		p.price()
		c[p.currency] = append(c[p.currency], p.lines...)
	}
	c.sort()
	for currency, lines := range adjustments {
		c[currency] = append(c[currency], lines...)
	}
	return c
}

func (c charges) sort() {
	for _, lines := range c {
		slices.SortFunc(lines, func(a, b wire.StatementLine) int {
			return cmp.Or(cmp.Compare(a.Adjusts, b.Adjusts), cmp.Compare(a.Cluster, b.Cluster), cmp.Compare(a.PeriodID, b.PeriodID),
				slices.Index(kinds, a.Kind)-slices.Index(kinds, b.Kind))
		})
	}
}

func (c charges) total(currency string) string {
	total := money.Add(currency, "", "")
	for _, line := range c[currency] {
		total = money.Add(currency, total, line.Amount)
	}
	return total
}

func (c charges) totals() []wire.CostTotal {
	totals := []wire.CostTotal{}
	for _, currency := range slices.Sorted(maps.Keys(c)) {
		totals = append(totals, wire.CostTotal{Currency: currency, Total: c.total(currency), Lines: c[currency]})
	}
	return totals
}
