package control

import (
	"time"

	"github.com/go-json-experiment/json"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/plans"
)

// allClusters holds the figures of every cluster that is not being deleted.
type allClusters struct {
	ids      []uuid.UUID
	months   []string // the first day of each one's current month, which depends on its time zone
	usage    []*clusterUsage
	byID     map[uuid.UUID]*clusterUsage
	backlogs []clusterBacklog
}

type clusterBacklog struct {
	slug       string
	measuredAt time.Time
	findings.Backlog
}

// getAllMetrics reports what the control database holds about all clusters.
func getAllMetrics(c *call) (any, error) {
	c.catchUp()
	c.flushUsage()
	all := allClusters{byID: map[uuid.UUID]*clusterUsage{}}
	now := time.Now()
	for _, cluster := range c.api.opts.Cache.Snapshot().Clusters() {
		if cluster.Status == plans.Deleting {
			continue
		}
		usage := &clusterUsage{Cluster: cluster}
		all.ids = append(all.ids, cluster.ID)
		all.months = append(all.months, now.In(cluster.Limits.Zone.Location()).Format("2006-01")+"-01")
		all.usage = append(all.usage, usage)
		all.byID[cluster.ID] = usage
	}
	for _, load := range []func(*call) error{all.loadCounters, all.loadMonthMessages, all.loadBacklogs} {
		if err := load(c); err != nil {
			return nil, err
		}
	}
	var out exposition
	out.writeBacklogs(all.backlogs)
	out.writeUsage(all.usage)
	if err := out.writeSchedules(c, all.ids); err != nil {
		return nil, err
	}
	return &response{Body: out.text, text: true}, nil
}

// loadCounters sums the usage of each cluster's keys. The columns are in the order of usageCounters.
func (all *allClusters) loadCounters(c *call) error {
	rows, _ := c.db.Query(c.ctx, `SELECT u.cluster_id, op, ARRAY[sum(requests), sum(refusals), sum(messages_stored),
			sum(messages_unconfirmed), sum(messages_delivered), sum(quota_messages), sum(bytes_in), sum(bytes_out)]::bigint[]
		FROM queengate.usage_all u JOIN unnest($1::uuid[], $2::text[]::timestamp[]) m (cluster_id, start) USING (cluster_id, start)
		WHERE period = 'month' AND u.start > now() AT TIME ZONE 'UTC' - interval '33 days' AND op <> 'storage'
		GROUP BY 1, 2 ORDER BY 1, 2`, all.ids, all.months)
	var id uuid.UUID
	var op string
	var values [len(usageCounters)]int64
	_, err := pgx.ForEachRow(rows, []any{&id, &op, &values}, func() error { // reports the query's error too
		cluster := all.byID[id]
		cluster.counters = append(cluster.counters, usageCounts{[]string{"op", op}, values})
		return nil
	})
	return err
}

func (all *allClusters) loadMonthMessages(c *call) error {
	rows, _ := c.db.Query(c.ctx, `SELECT cluster_id, sum(messages)::bigint FROM queengate.usage_months
		JOIN unnest($1::uuid[], $2::text[]::date[]) m (cluster_id, month) USING (cluster_id, month) GROUP BY 1`, all.ids, all.months)
	var id uuid.UUID
	var messages int64
	_, err := pgx.ForEachRow(rows, []any{&id, &messages}, func() error {
		all.byID[id].monthMessages = messages
		return nil
	})
	return err
}

func (all *allClusters) loadBacklogs(c *call) error {
	rows, _ := c.db.Query(c.ctx, `SELECT cluster_id, measured_at, retained_bytes, backlog FROM queengate.backlogs
		WHERE cluster_id = ANY ($1) ORDER BY 1`, all.ids)
	var id uuid.UUID
	var measuredAt time.Time
	var retained *int64
	var figures []byte
	_, err := pgx.ForEachRow(rows, []any{&id, &measuredAt, &retained, &figures}, func() error {
		cluster := all.byID[id]
		cluster.retained = retained
		b := clusterBacklog{slug: cluster.Slug, measuredAt: measuredAt}
		err := json.Unmarshal(figures, &b.Backlog)
		all.backlogs = append(all.backlogs, b)
		return err
	})
	return err
}

// writeBacklogs uses the names of the metrics that a broker reports to each tenant.
func (e *exposition) writeBacklogs(clusters []clusterBacklog) {
	type queue = *findings.QueueBacklog
	queueGauge := func(name, help string, valueOf func(queue) int64) {
		e.metric("queengate_queue_"+name, "gauge", help)
		for _, c := range clusters {
			for i := range c.Queues {
				q := &c.Queues[i]
				e.sample(c.slug, valueOf(q), "queue", q.Queue)
			}
		}
	}
	queueGauge("pending_messages", "The backlog of the slowest group, or all without a group.", func(q queue) int64 { return q.Pending })
	queueGauge("delayed_messages", "Delayed jobs and timers that have not entered the queue yet.", func(q queue) int64 { return q.Delayed })
	queueGauge("dead_letters", "Dead letters of all groups, including deleted ones.", func(q queue) int64 { return q.DeadLetters })

	type group = *findings.GroupBacklog
	groupGauge := func(name, help string, valueOf func(group) int64) {
		e.metric("queengate_group_"+name, "gauge", help)
		for _, c := range clusters {
			for i := range c.Groups {
				g := &c.Groups[i]
				e.sample(c.slug, valueOf(g), "queue", g.Queue, "group", g.Group)
			}
		}
	}
	groupGauge("pending_messages", "Messages that the group has not finished.", func(g group) int64 { return g.Pending })
	groupGauge("oldest_pending_age_seconds", "Age of the oldest of those messages, or 0.", func(g group) int64 { return g.OldestSeconds })
	groupGauge("retrying_messages", "Pending messages that wait to be delivered again.", func(g group) int64 { return g.Retrying })
	groupGauge("throttled_messages", "Pending messages that wait at the rate limit or on hold.", func(g group) int64 { return g.Throttled })
	groupGauge("failing", "1 if a pending message has failed, or its lease has expired.", func(g group) int64 { return oneIf(g.Failing) })
	groupGauge("paused", "1 if the group is paused on the queue.", func(g group) int64 { return oneIf(g.Paused) })

	e.metric("queengate_metrics_omitted", "gauge", "Queues or groups that were left out to limit the number of series.")
	for _, c := range clusters {
		e.sample(c.slug, c.OmittedQueues, "kind", "queues")
		e.sample(c.slug, c.OmittedGroups, "kind", "groups")
	}
	e.metric("queengate_cluster_measured_timestamp_seconds", "gauge", "When the cluster's queues, groups and storage were measured.")
	for _, c := range clusters {
		e.sample(c.slug, c.measuredAt.Unix())
	}
}

func oneIf(condition bool) int64 {
	if condition {
		return 1
	}
	return 0
}
