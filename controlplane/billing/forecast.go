package billing

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// sqlCurrentMonth does not go back to a month that was closed before the tenant moved to a zone further west.
const sqlCurrentMonth = `
	SELECT t.id, to_char(first, 'YYYY-MM'), t.time_zone, CASE WHEN first = a.month THEN a.since ELSE timezone(t.time_zone, first) END,
		timezone(t.time_zone, first + interval '1 month'), now
	FROM queengate.tenants t LEFT JOIN queengate.billing_accounts a ON a.tenant_id = t.id, queengate.billing_clock() now,
		greatest(date_trunc('month', timezone(t.time_zone, now)), a.month) first
	WHERE t.id = $1`

// trend is a cluster's recent usage: billable Messages in Seconds, and the Bytes that it stores now.
type trend struct {
	Cluster                  uuid.UUID
	Messages, Seconds, Bytes int64
	Stored, Delivered        int64 // in the same time, whether or not deliveries count
}

// A new cluster is averaged over its own age, but over at least an hour. Storage is sampled at least every three minutes.
const sqlTrends = `
	SELECT c.id, week.messages, extract(epoch FROM least(greatest($2 - c.created_at, '1 hour'), '7 days'))::bigint,
		(SELECT coalesce(max(retained_bytes) + max(kv_bytes), 0) FROM queengate.usage_all
			WHERE cluster_id = c.id AND period = 'minute' AND start >= now - interval '10 minutes'),
		week.stored, week.delivered
	FROM queengate.clusters c, timezone('UTC', $2::timestamptz) now, LATERAL (
		SELECT coalesce(sum(quota_messages), 0)::bigint AS messages, coalesce(sum(messages_stored + messages_unconfirmed), 0)::bigint AS stored,
			coalesce(sum(messages_delivered), 0)::bigint AS delivered
		FROM queengate.usage_all WHERE cluster_id = c.id AND period = 'hour' AND start >= now - interval '7 days' AND op <> 'ephemeral') week
	WHERE c.tenant_id = $1`

// outlook is a tenant's current month with its usage so far.
type outlook struct {
	month
	soFar  []period
	trends map[uuid.UUID]trend
}

func loadOutlook(ctx context.Context, db DB, tenant uuid.UUID) (o outlook, _ error) {
	if err := repriceTenant(ctx, db, tenant); err != nil {
		return o, err
	}
	months, err := query[month](ctx, db, sqlCurrentMonth, tenant)
	if len(months) == 0 {
		return o, cmp.Or[error](err, wire.Errorf(wire.NotFound, "tenant not found"))
	}
	o = outlook{month: months[0], trends: map[uuid.UUID]trend{}}
	if o.soFar, err = o.periods(ctx, db, true); err != nil {
		return o, err
	}
	trends, err := query[trend](ctx, db, sqlTrends, tenant, o.Now)
	for _, t := range trends {
		o.trends[t.Cluster] = t
	}
	return o, err
}

// forecast prices the whole month, after adding the usage that the current periods will have from a time on.
func (o outlook) forecast(periods []period, from time.Time, adjustments charges) charges {
	periods, left := slices.Clone(periods), seconds(from, o.To)
	for i, p := range periods {
		if t, found := o.trends[p.ClusterID]; found && p.Current {
			periods[i].Messages += scale(t.Messages, left, t.Seconds)
			periods[i].ByteMonths += scale(t.Bytes, left, o.seconds())
		}
	}
	o.Now = o.To
	return o.rate(periods, adjustments)
}

// Cost returns what a tenant's current month has cost so far, with a forecast.
func Cost(ctx context.Context, db DB, tenant uuid.UUID) (wire.TenantCost, error) {
	o, err := loadOutlook(ctx, db, tenant)
	if err != nil {
		return wire.TenantCost{}, err
	}
	late, err := o.adjustments(ctx, db)
	totals, forecast := o.rate(o.soFar, late).totals(), o.forecast(o.soFar, o.Now, late)
	for i := range totals {
		totals[i].Forecast = forecast.total(totals[i].Currency)
	}
	return wire.TenantCost{Month: o.Name, TimeZone: o.Zone, From: o.From.UTC(), To: o.To.UTC(), Totals: totals}, err
}
