package monitor

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
)

// target is a cluster that is not being deleted, with what the control database says about it at the start of a check.
type target struct {
	*plans.Cluster
	wants       subscriptions
	tracked     map[string]*tracked // its findings, by id
	activeUntil time.Time           // see selectActivity
	unreported  *period             // set if it is due for the event messages.expired
}

// subscriptions decide which events a cluster raises.
type subscriptions struct {
	findings bool
	quotas   bool // the event quota.threshold_reached
	watchers []watcher
}

// targets are by cluster id.
type targets map[uuid.UUID]*target

// selectSubscriptions lists the clusters that have a receiver of quota events or thresholds.
const selectSubscriptions = `WITH quotas AS (
		SELECT cluster_id FROM queengate.webhooks WHERE active AND (events = '{}' OR 'quota.threshold_reached' = ANY (events)))
	SELECT id, q.id IS NOT NULL, watchers
	FROM (SELECT id FROM queengate.clusters WHERE id IN (TABLE quotas) OR EXISTS (SELECT FROM quotas WHERE cluster_id IS NULL)) q
	FULL JOIN (
		SELECT w.cluster_id AS id, json_agg(json_build_object('id', w.id, 'thresholds', w.thresholds, 'open', a.names) ORDER BY w.id) AS watchers
		FROM queengate.webhooks w,
			LATERAL (SELECT array_agg(name ORDER BY name) AS names FROM queengate.webhook_alerts WHERE webhook_id = w.id AND name LIKE 'alert.%') a
		WHERE w.active AND w.cluster_id IS NOT NULL AND (w.thresholds <> '{}' OR a.names IS NOT NULL) GROUP BY 1) t USING (id)`

// selectActivity finds what changes no storage: deliveries, and audited operations such as a pause or a seek. The time is when their
// records are complete, since usage is rolled up once a minute.
const selectActivity = `SELECT cluster_id, max(until) - now() FROM (
		SELECT cluster_id, start AT TIME ZONE 'UTC' + interval '135 seconds' FROM queengate.usage
		WHERE period = 'minute' AND start > now() AT TIME ZONE 'UTC' - interval '5 minutes' AND messages_delivered > 0
		UNION ALL
		SELECT cluster_id, at + interval '5 seconds' FROM queengate.data_operations WHERE at > now() - interval '5 minutes') a (cluster_id, until)
	GROUP BY 1`

func (m *Monitor) loadTargets(ctx context.Context, hasWebhooks bool) (targets, error) {
	all := targets{}
	for _, c := range m.opts.Snapshot().Clusters() {
		if c.Status != plans.Deleting {
			all[c.ID] = &target{Cluster: c, tracked: map[string]*tracked{}}
		}
	}
	var id uuid.UUID
	// add completes the target of each cluster in the first column of a query.
	add := func(sql string, args, columns []any, set func(*target)) error {
		return m.db.Each(ctx, sql, args, append([]any{&id}, columns...), func() {
			if t := all[id]; t != nil {
				set(t)
			}
		})
	}
	err := add("SELECT unnest(queengate.watch_clusters($1))", []any{m.opts.SendsMail}, nil, func(t *target) { t.wants.findings = true })
	if err == nil && hasWebhooks {
		var s subscriptions
		var p period
		err = errors.Join(
			add(selectSubscriptions, nil, []any{&s.quotas, &s.watchers}, func(t *target) { t.wants.quotas, t.wants.watchers = s.quotas, s.watchers }),
			add("SELECT * FROM queengate.start_expiry_checks($1)", []any{maxExpiryChecks}, []any{&p.from, &p.to}, func(t *target) { t.unreported = new(p) }),
		)
	}
	if err != nil || len(all) == 0 {
		return nil, err
	}
	var ahead time.Duration
	return all, errors.Join(m.loadFindings(ctx, all), m.db.Each(ctx, selectActivity, nil, []any{&id, &ahead}, func() {
		if t := all[id]; t != nil {
			t.activeUntil = m.now().Add(ahead)
		}
	}))
}
