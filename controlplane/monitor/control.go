package monitor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/plans"
)

// controlReading collects the findings that the control database shows. Each rule is one statement for all clusters, whose ids
// are $1.
type controlReading struct {
	*Monitor
	ids      []uuid.UUID
	clusters map[uuid.UUID]*plans.Cluster
	found    map[uuid.UUID][]findings.Finding
}

// checkControl runs before the cells are asked, so that one that hangs cannot hold up the news of a suspension.
func (m *Monitor) checkControl(ctx context.Context, all targets) error {
	var clusters []*plans.Cluster
	for _, t := range all {
		clusters = append(clusters, t.Cluster)
	}
	if len(clusters) == 0 {
		return nil
	}
	found, err := m.readControl(ctx, clusters)
	if err != nil {
		return err
	}
	for id, t := range all {
		err = cmp.Or(err, m.report(ctx, t, observed{fromControl: found[id]}, nil))
	}
	return errors.Join(err, m.saveControlFindings(ctx, found))
}

func (m *Monitor) readControl(ctx context.Context, clusters []*plans.Cluster) (map[uuid.UUID][]findings.Finding, error) {
	r := controlReading{Monitor: m, clusters: map[uuid.UUID]*plans.Cluster{}, found: map[uuid.UUID][]findings.Finding{}}
	for _, c := range clusters {
		r.ids, r.clusters[c.ID] = append(r.ids, c.ID), c
	}
	rules := []func(context.Context) error{r.statuses, r.monthlyQuotas, r.refusals, r.schedules, r.keys, r.webhooks, r.warnings}
	for _, rule := range rules {
		if err := rule(ctx); err != nil {
			return nil, fmt.Errorf("read findings from the control database: %w", err)
		}
	}
	return r.found, nil
}

// scan runs a rule's statement, whose first column is a cluster's id, and adds what row returns for each row.
func (r *controlReading) scan(ctx context.Context, sql string, columns []any, row func(*plans.Cluster) []findings.Finding) error {
	var id uuid.UUID
	return r.db.Each(ctx, sql, []any{r.ids}, append([]any{&id}, columns...), func() {
		if found := row(r.clusters[id]); found != nil {
			r.found[id] = append(r.found[id], found...)
		}
	})
}

func (r *controlReading) statuses(ctx context.Context) error {
	var status, reason string
	var deleteAt, tenantDeleteAt *time.Time
	return r.scan(ctx, `SELECT c.id, queengate.effective_status(c.status, t.status), coalesce(queengate.cluster_status_reason(c, t), ''), c.delete_at, t.delete_at
		FROM queengate.clusters c JOIN queengate.tenants t ON t.id = c.tenant_id
		WHERE c.id = ANY ($1) AND (c.status <> 'active' OR t.status <> 'active' OR least(c.delete_at, t.delete_at) IS NOT NULL)`,
		[]any{&status, &reason, &deleteAt, &tenantDeleteAt}, func(*plans.Cluster) (all []findings.Finding) {
			if status != plans.Active.String() {
				all = append(all, findings.OfStatus(status, eventtext.StatusName(status), r.opts.Site.StatusSentence(status, reason), eventtext.StatusPage(status)))
			}
			return append(all, findings.OfDeletions(deleteAt, tenantDeleteAt)...)
		})
}

func (r *controlReading) monthlyQuotas(ctx context.Context) error {
	d, _ := plans.Define(plans.LimitMonth)
	var month time.Time
	var messages int64
	used := map[uuid.UUID]int64{}
	err := r.scan(ctx, `SELECT cluster_id, month, sum(messages)::bigint FROM queengate.usage_months
		WHERE cluster_id = ANY ($1) AND month >= date_trunc('month', now() - interval '2 days')::date GROUP BY 1, 2`,
		[]any{&month, &messages}, func(c *plans.Cluster) []findings.Finding {
			if r.now().In(c.Limits.Zone.Location()).Month() == month.Month() {
				used[c.ID] = messages
			}
			return nil
		})
	for id, c := range r.clusters { // a quota of zero is full without any usage
		if found := limitFindings(c, d, used[id]); found != nil {
			r.found[id] = append(r.found[id], found...)
		}
	}
	return err
}

// selectRefusals finds the limits among a cluster's newest 300 refusals of the last five minutes. It searches the text, because the JSON
// operators fail on a message that contains \u0000. If some were left out, it takes the gateways' count, which covers whole minutes.
// Limits that a retry cannot pass come first.
const selectRefusals = `SELECT cluster_id, name, greatest(kept, counted), last_at, partial AND coalesce(counted, 0) < kept FROM (
	SELECT cluster_id, name, count(*) AS kept, max(at) AS last_at, bool_or(sampled OR n = 300) AS partial, bool_and(passes) AS passes FROM (
		SELECT r.*, count(*) OVER (PARTITION BY r.cluster_id) AS n FROM unnest($1::uuid[]) c (id), LATERAL (
			SELECT strpos(detail::text, '"status":429') > 0 AS passes,
				cluster_id, at, substring(detail::text FROM '"limit":\{"name":"(\w+)"') AS name,
				strpos(detail::text, '"sampled":true') > 0 AS sampled
			FROM queengate.refusals WHERE cluster_id = c.id AND at > now() - interval '5 minutes'
				AND strpos(detail::text, '"reason":"') = 0 -- anyone can have a token refused
				AND strpos(detail::text, '"limit":{"name":"') > 0 -- malformed requests must not hide throttling
			ORDER BY at DESC LIMIT 300) r) r
	WHERE name IS NOT NULL GROUP BY 1, 2) l, LATERAL (
		SELECT sum(m.value::bigint)::bigint AS counted FROM queengate.refusal_counts c, jsonb_each(c.by_minute) m
		WHERE l.partial AND c.cluster_id = l.cluster_id AND c.limit_name = l.name AND NOT c.shadowed
			AND m.key::bigint >= floor(extract(epoch FROM now()) / 60) - 5) exact
	ORDER BY passes, 3 DESC, 2`

func (r *controlReading) refusals(ctx context.Context) error {
	var limit string
	var count int64
	var last time.Time
	var incomplete bool
	return r.scan(ctx, selectRefusals, []any{&limit, &count, &last, &incomplete}, func(*plans.Cluster) []findings.Finding {
		d, inPlan := plans.Define(limit)
		if !inPlan {
			return nil
		}
		return []findings.Finding{findings.OfRefusals(limit, d.Label, count, incomplete, last)}
	})
}

func (r *controlReading) schedules(ctx context.Context) error {
	var name, status, cause string
	return r.scan(ctx, `SELECT c.id, s.* FROM unnest($1::uuid[]) c (id), LATERAL (
			SELECT name, last_result ->> 'status', coalesce(last_result ->> 'error', '') FROM queengate.schedules
			WHERE cluster_id = c.id AND last_result ->> 'status' <> 'pushed' AND next_tick IS NOT NULL ORDER BY name LIMIT 100) s`,
		[]any{&name, &status, &cause}, func(*plans.Cluster) []findings.Finding {
			return []findings.Finding{findings.OfSchedule(name, status == "skipped", cause)}
		})
}

// keys leaves out those that were rotated, and those that were made to last a day or less, as a pipeline's are.
func (r *controlReading) keys(ctx context.Context) error {
	var name, publicID string
	var expires time.Time
	return r.scan(ctx, `SELECT cluster_id, name, public_id, expires_at FROM queengate.api_keys k
		WHERE least(revoked_at, expires_at) BETWEEN now() AND now() + interval '7 days' AND revoked_at IS NULL AND cluster_id = ANY ($1)
			AND expires_at > created_at + interval '25 hours' AND NOT EXISTS (SELECT FROM queengate.api_keys n WHERE n.rotated_from = k.id)
		ORDER BY expires_at, id`,
		[]any{&name, &publicID, &expires}, func(*plans.Cluster) []findings.Finding {
			return []findings.Finding{findings.OfKey(name, publicID, expires)}
		})
}

func (r *controlReading) webhooks(ctx context.Context) error {
	var id, host string
	var active bool
	return r.scan(ctx, `SELECT cluster_id, id::text, queengate.webhook_host(url), active FROM queengate.webhooks
		WHERE cluster_id = ANY ($1) AND CASE WHEN active THEN failing_since IS NOT NULL ELSE gone END ORDER BY created_at, id`,
		[]any{&id, &host, &active}, func(*plans.Cluster) []findings.Finding {
			if active {
				return []findings.Finding{findings.OfFailingWebhook(id, host)}
			}
			return []findings.Finding{findings.OfWebhook(id, host)}
		})
}

func (r *controlReading) warnings(ctx context.Context) error {
	var sender, userAgent, route, warning string
	var last time.Time
	return r.scan(ctx, `SELECT c.id, sender, user_agent, route, warning, last_at
		FROM (SELECT DISTINCT cluster_id FROM queengate.request_warnings WHERE cluster_id = ANY ($1)) c (id), queengate.recent_warnings(c.id)
		ORDER BY place`,
		[]any{&sender, &userAgent, &route, &warning, &last}, func(*plans.Cluster) []findings.Finding {
			return []findings.Finding{findings.OfWarning(sender, userAgent, route, warning, last)}
		})
}
