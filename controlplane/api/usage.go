package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/quota/meter"
	"github.com/queengate/queengate/wire"
)

func usageRoutes() []route {
	report := handler{emptyBody, reflect.TypeFor[wire.List[wire.UsageRow]](), getUsage}
	return []route{
		{
			method: "GET", admin: "/usage", scope: scopeUsage, summary: "Report usage by period", text: csvType,
			query: paged("tenant", "cluster", "group", "by", "key", "op", "from", "to", "format"), handler: report,
		},
		{
			method: "GET", console: "/usage", role: roleMember, keyScope: "usage", summary: "Report the cluster's usage by period", text: csvType,
			query: paged("group", "by", "key", "op", "from", "to", "format"), handler: report,
		},
		{
			method: "GET", admin: "/usage/export", scope: scopeUsage, summary: "Read hourly usage as immutable records, for billing",
			query: paged("tenant", "cluster", "after_id"), handler: noBody(exportUsage),
		},
		{
			method: "GET", admin: "/clusters/{cluster}/usage/forecast", scope: scopeUsage, console: "/usage/forecast", role: roleMember, keyScope: "usage",
			summary: "Forecast the month against its allowance", handler: noBody(getForecast),
		},
		{
			method: "GET", console: "/metrics", role: roleMember, apiKeys: true, tokens: true, text: prometheusType,
			summary: "Get the cluster's usage in the Prometheus format", handler: handler{emptyBody, emptyBody, getMetrics},
		},
	}
}

// usageJoins labels usage, also that of deleted tenants, clusters, keys and named rules.
const usageJoins = `JOIN queengate.billed_clusters c ON c.id = u.cluster_id JOIN queengate.billed_tenants t ON t.id = c.tenant_id
	LEFT JOIN queengate.billed_keys k ON k.id = u.key_id`

// usageStart is the instant at which a row's period begins.
const usageStart = `u.start AT TIME ZONE CASE WHEN u.period IN ('day', 'month') THEN t.time_zone::text ELSE 'UTC' END`

// defaultSpans says how far a report goes back without a from parameter.
var defaultSpans = map[string]time.Duration{"minute": time.Hour, "hour": 24 * time.Hour, "day": 31 * 24 * time.Hour, "month": 365 * 24 * time.Hour}

// flushUsage makes this gateway's latest requests visible, unless reports are asked for too often.
func (c *call) flushUsage() {
	if c.api.usageFlushes.Allow() {
		ctx, cancel := context.WithTimeout(c.ctx, requestTimeout/3)
		defer cancel()
		_ = c.api.opts.Usage.Flush(ctx) // the journal retries and logs by itself
	}
}

func getUsage(c *call) (any, error) {
	if err := c.checkChoice("format", "json", "csv"); err != nil {
		return nil, err
	}
	l, err := usageListing(c)
	if err != nil {
		return nil, err
	}
	c.flushUsage()
	if c.wantsCSV() {
		return usageCSV(c, l)
	}
	return inTenantTime(list[wire.UsageRow](c, l))
}

// usageListing sums usage as the query parameters ask.
func usageListing(c *call) (l listing, err error) {
	group, by := cmp.Or(c.query.Get("group"), "day"), strings.Split(c.query.Get("by"), ",")
	l.where("u.period = ?", group)
	err = cmp.Or(
		c.checkChoice("group", "minute", "hour", "day", "month"), c.checkChoice("by", "op", "key", "op,key", "key,op"),
		c.checkChoice("op", "push", "delivery", "ack", "txn", "replay", "configure", "read", "kv", "timers", "streams", "ephemeral", "traces", "storage"),
		filterOwnerBy(c, &l, ofTenantsClusters), filterUsageKey(c, &l), filterUsageTime(c, &l, group),
	)
	if op := c.query.Get("op"); op != "" {
		l.where("u.op = ?", op)
	}
	column := func(dimension, name string) string {
		if slices.Contains(by, dimension) {
			return "coalesce(" + name + ", '')"
		}
		return "''::text"
	}
	l.sql = fmt.Sprintf(`SELECT %s AS start, t.time_zone, t.slug AS tenant, c.slug AS cluster, u.cluster_id, %s AS key, %s AS key_name, %s AS op,
			sum(requests) AS requests, sum(refusals) AS refusals, sum(messages_stored) AS messages_stored,
			sum(messages_unconfirmed) AS messages_unconfirmed, sum(messages_delivered) AS messages_delivered, sum(quota_messages) AS quota_messages,
			sum(bytes_in) AS bytes_in, sum(bytes_out) AS bytes_out, max(retained_bytes) AS retained_bytes, max(kv_bytes) AS kv_bytes
		FROM queengate.usage_all u %s WHERE %s GROUP BY 1, 2, 3, 4, 5, 6, 7, 8`,
		usageStart, column("key", "k.public_id"), column("key", "k.name::text"), column("op", "u.op"), usageJoins, strings.Join(l.conditions, " AND "))
	l.key, l.conditions = "cluster, cluster_id, start, key, op", nil
	return l, err
}

// filterUsageOwner refuses an unknown tenant or cluster, since an empty report would read as a bill of zero. A slug
// names the tenant or cluster that has it now, or else the last one that had it.
func filterUsageOwner(c *call, l *listing) error { return filterOwnerBy(c, l, "c.tenant_id = ?") }

// ofTenantsClusters selects a tenant's usage. PostgreSQL passes it to every part of usage_all, unlike a condition on a joined table.
const ofTenantsClusters = "u.cluster_id = ANY (ARRAY(SELECT id FROM queengate.billed_clusters WHERE tenant_id = ?))"

// filterOwnerBy is filterUsageOwner with the given condition for a tenant.
func filterOwnerBy(c *call, l *listing, ofTenant string) error {
	if c.console {
		l.where("u.cluster_id = ?", c.cluster)
	}
	for kind, condition := range map[string]string{"tenant": ofTenant, "cluster": "u.cluster_id = ?"} {
		if c.query.Has(kind) {
			ref := c.query.Get(kind)
			id, err := value[uuid.UUID](c, "", "SELECT id FROM queengate.billed_"+kind+
				"s WHERE id = $1 OR slug = $2 ORDER BY id = $1 DESC, deleted_at DESC NULLS FIRST LIMIT 1", asID(ref), strings.ToLower(ref))
			if errors.Is(err, pgx.ErrNoRows) {
				return notFound(kind)
			}
			if err != nil {
				return err
			}
			l.where(condition, id)
		}
	}
	return nil
}

// usageAccounts lists the keys and named rules of each cluster, also deleted ones.
const usageAccounts = `(SELECT id, cluster_id, public_id, name FROM queengate.billed_keys
	UNION ALL SELECT n.id, c.id, n.issuer || '/' || n.name, n.name
		FROM queengate.rule_names n JOIN queengate.billed_clusters c USING (tenant_id))`

// filterUsageKey selects the keys and named rules that have an id, public id or name, and refuses a filter that matches none.
// Several can share a name, as after a rotation.
func filterUsageKey(c *call, l *listing) error {
	if !c.query.Has("key") {
		return nil
	}
	var keys listing
	keys.whereEqualFold(c.query.Get("key"), "u.id::text", "u.public_id", "u.name")
	if err := filterUsageOwner(c, &keys); err != nil {
		return err
	}
	ids, err := value[[]uuid.UUID](c, "key", `SELECT ARRAY(SELECT DISTINCT u.id FROM `+usageAccounts+` u
		JOIN queengate.billed_clusters c ON c.id = u.cluster_id WHERE `+strings.Join(keys.conditions, " AND ")+")", keys.args...)
	if err == nil && len(ids) == 0 {
		return notFound("key")
	}
	l.where("u.key_id = ANY (?)", ids)
	return err
}

// filterUsageTime selects the periods that overlap the time between from and to.
func filterUsageTime(c *call, l *listing, group string) error {
	// bound returns a parameter as a time, in which a date is UTC, and as SQL, in which a date is in the tenant's zone.
	bound := func(name string, fallback time.Time) (time.Time, string, error) {
		text := cmp.Or(c.query.Get(name), fallback.Format(time.RFC3339))
		if at, err := time.Parse(time.DateOnly, text); err == nil {
			return at, l.arg(at) + "::timestamp AT TIME ZONE t.time_zone", nil
		}
		at, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return at, "", badField(name, "expected a date such as 2030-01-31, or %s", timeRule)
		}
		return at, l.arg(at) + "::timestamptz", nil
	}
	now := time.Now()
	to, toSQL, toErr := bound("to", now.AddDate(0, 0, 2)) // a tenant that has moved west may have usage dated tomorrow
	from, fromSQL, err := bound("from", now.Add(min(0, to.Sub(now))).Add(-defaultSpans[group]))
	if err := cmp.Or(toErr, err); err != nil {
		return err
	}
	if c.query.Get("to") != "" && !from.Before(to) {
		return badField("to", "must be after from; it is exclusive")
	}
	l.where(fmt.Sprintf("%s >= date_trunc(?, %s, t.time_zone) AND %[1]s < %[3]s", usageStart, fromSQL, toSQL), group)
	// The same range, wide enough for any zone, in a form that indexes can use.
	l.where("u.start >= ?::timestamp - interval '15 hours' - "+l.arg("1 "+group)+"::text::interval", from.UTC())
	l.where("u.start < ?::timestamp + interval '15 hours'", to.UTC())
	return nil
}

func inTenantTime(page wire.List[wire.UsageRow], err error) (wire.List[wire.UsageRow], error) {
	zones := map[string]*time.Location{}
	for i, row := range page.Items {
		if zones[row.TimeZone] == nil {
			zone, _ := time.LoadLocation(row.TimeZone) // an unknown zone changes only how the time is written
			zones[row.TimeZone] = cmp.Or(zone, time.UTC)
		}
		page.Items[i].Start = row.Start.In(zones[row.TimeZone])
	}
	return page, err
}

func exportUsage(c *call) (page wire.List[wire.UsageRow], err error) {
	after, err := strconv.ParseUint(cmp.Or(c.query.Get("after_id"), "0"), 10, 63)
	if err != nil {
		return page, badField("after_id", "expected the id of a record")
	}
	l := listing{key: "id"}
	l.where("u.period = 'hour' AND u.export_id > ?", after)
	if err := filterUsageOwner(c, &l); err != nil {
		return page, err
	}
	c.flushUsage()
	if err := meter.NewStore(c.api.opts.Pool).RollUp(c.ctx); err != nil {
		return page, err
	}
	// A filtered page could otherwise end the export while the owner's rows still wait for an id.
	for more := true; more; {
		if more, err = value[bool](c, "", "SELECT queengate.number_usage()"); err != nil {
			return page, err
		}
		more = more && len(l.conditions) > 1
	}
	l.sql, l.conditions = `SELECT u.export_id AS id, `+usageStart+` AS start, t.time_zone, t.slug AS tenant, c.slug AS cluster, u.cluster_id,
			k.public_id AS key, k.name AS key_name, op, requests, refusals, messages_stored, messages_unconfirmed, messages_delivered,
			quota_messages, bytes_in, bytes_out, retained_bytes, kv_bytes, c.tenant_id, u.external_id, u.plan
		FROM queengate.usage u `+usageJoins+` WHERE `+strings.Join(l.conditions, " AND "), nil
	return inTenantTime(list[wire.UsageRow](c, l))
}

func getForecast(c *call) (wire.UsageForecast, error) {
	c.flushUsage()
	u, err := readUsage(c)
	if err != nil {
		return wire.UsageForecast{}, err
	}
	// A new cluster is averaged over its own history, but over at least an hour.
	perSecond, err := value[float64](c, "", `SELECT (coalesce(sum(quota_messages) FILTER (WHERE age < '7 days'), 0)
			/ extract(epoch FROM least(greatest(max(age), '1 hour'), '7 days')))::float8
		FROM (SELECT quota_messages, now() AT TIME ZONE 'UTC' - start AS age FROM queengate.usage_all WHERE cluster_id = $1 AND period = 'hour') u`, c.cluster)
	now, zone := time.Now(), u.cluster.Limits.Zone.Location()
	_, _, end := meter.MonthOf(now, zone)
	f := wire.UsageForecast{Month: u.month, TimeZone: zone.String(), Used: u.levels.MonthMessages, Allowance: u.cluster.Limits.MonthlyMessages}
	f.Forecast = f.Used + int64(perSecond*end.Sub(now).Seconds())
	if f.Allowance != nil && f.Used < *f.Allowance && f.Forecast > *f.Allowance {
		left := time.Duration(float64(*f.Allowance-f.Used)/perSecond) * time.Second
		f.ExhaustedAt = new(now.Add(left).Truncate(time.Second).In(zone))
	}
	return f, err
}

// pruneUsage deletes all expired usage, in short transactions.
func (a *API) pruneUsage(ctx context.Context) error {
	for {
		var deleted int64
		if err := pg.Wrap(a.opts.Pool).QueryRow(ctx, "SELECT queengate.prune_usage()").Scan(&deleted); err != nil || deleted == 0 {
			return err
		}
	}
}
