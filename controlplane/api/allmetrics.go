package control

import (
	"time"

	"github.com/go-json-experiment/json"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// maxScrapes is the number of responses with the metrics of all clusters that a gateway holds at once: enough for a pair of
// Prometheus servers.
const maxScrapes = 2

var errScrapesBusy = &wire.Error{
	Code: wire.GatewayOverloaded, Detail: "other scrapes of all clusters are still running on this gateway", RetryAfter: time.Second,
}

// The metrics of queues and groups have the names that a broker reports to each tenant.
var (
	queueFamilies = []family{
		{"queengate_queue_pending_messages", "gauge", "The backlog of the slowest group, or all without a group."},
		{"queengate_queue_delayed_messages", "gauge", "Delayed jobs and timers that have not entered the queue yet."},
		{"queengate_queue_dead_letters", "gauge", "Dead letters of all groups, including deleted ones."},
	}
	groupFamilies = []family{
		{"queengate_group_pending_messages", "gauge", "Messages that the group has not finished."},
		{"queengate_group_oldest_pending_age_seconds", "gauge", "Age of the oldest of those messages, or 0."},
		{"queengate_group_retrying_messages", "gauge", "Pending messages that wait to be delivered again."},
		{"queengate_group_throttled_messages", "gauge", "Pending messages that wait at the rate limit or on hold."},
		{"queengate_group_failing", "gauge", "1 if a pending message has failed, or its lease has expired."},
		{"queengate_group_paused", "gauge", "1 if the group is paused on the queue."},
	}
	omittedFamily  = family{"queengate_metrics_omitted", "gauge", "Queues or groups that were left out to limit the number of series."}
	measuredFamily = family{
		"queengate_cluster_measured_timestamp_seconds", "gauge", "When the cluster's queues, groups and storage were measured.",
	}
)

// allClusters collects the metrics of every cluster that is not being deleted.
type allClusters struct {
	out    exposition
	ids    []uuid.UUID
	months []string // the first day of each one's current month, which depends on its time zone
	usage  []*clusterUsage
	byID   map[uuid.UUID]*clusterUsage
}

// getAllMetrics reports what the control database holds about all clusters.
func getAllMetrics(c *call) (any, error) {
	select {
	case c.api.scrapes <- struct{}{}:
	case <-c.ctx.Done():
		return nil, errScrapesBusy
	}
	release := func() { <-c.api.scrapes }
	res, err := readAllMetrics(c)
	if err != nil {
		release()
		return nil, err
	}
	res.stream.done = release
	return res, nil
}

func readAllMetrics(c *call) (*response, error) {
	c.catchUp()
	c.flushUsage()
	all := allClusters{out: exposition{tenants: map[string]string{}}, byID: map[uuid.UUID]*clusterUsage{}}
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
		all.out.tenants[cluster.Slug] = cluster.Tenant
	}
	for _, load := range []func(*call) error{all.loadBacklogs, all.loadCounters, all.loadMonthMessages} {
		if err := load(c); err != nil {
			return nil, err
		}
	}
	all.out.addLevels(all.usage)
	if err := all.out.loadRefusalsAndSchedules(c, all.ids); err != nil {
		return nil, err
	}
	return all.out.response()
}

// loadCounters sums the usage of each cluster's keys. The columns are in the order of usageCounters.
func (all *allClusters) loadCounters(c *call) error {
	rows, _ := c.db.Query(c.ctx, `SELECT u.cluster_id, op, ARRAY[sum(requests), sum(refusals), sum(messages_stored),
			sum(messages_unconfirmed), sum(messages_delivered), sum(quota_messages), sum(bytes_in), sum(bytes_out)]::bigint[]
		FROM queengate.usage_all u JOIN unnest($1::uuid[], $2::text[]::timestamp[]) m (cluster_id, start) USING (cluster_id, start)
		WHERE period = 'month' AND u.start > now() AT TIME ZONE 'UTC' - interval '33 days' AND op <> 'storage'
		GROUP BY 1, 2 ORDER BY 1, 2`, all.ids, all.months)
	counters := all.out.counterTable()
	var id uuid.UUID
	var op string
	var values [len(usageCounters)]int64
	_, err := pgx.ForEachRow(rows, []any{&id, &op, &values}, func() error { // reports the query's error too
		counters.add(all.byID[id].Slug, []string{"op", op}, values[:]...)
		return all.out.check()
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
	queues, groups := all.out.table(queueFamilies...), all.out.table(groupFamilies...)
	omitted, measured := all.out.table(omittedFamily), all.out.table(measuredFamily)
	var id uuid.UUID
	var measuredAt time.Time
	var retained *int64
	var figures []byte
	_, err := pgx.ForEachRow(rows, []any{&id, &measuredAt, &retained, &figures}, func() error {
		cluster := all.byID[id]
		cluster.retained = retained
		var b findings.Backlog
		if err := json.Unmarshal(figures, &b); err != nil {
			return err
		}
		for _, q := range b.Queues {
			queues.add(cluster.Slug, []string{"queue", q.Queue}, q.Pending, q.Delayed, q.DeadLetters)
		}
		for _, g := range b.Groups {
			labels := []string{"queue", g.Queue, "group", g.Group}
			groups.add(cluster.Slug, labels, g.Pending, g.OldestSeconds, g.Retrying, g.Throttled, oneIf(g.Failing), oneIf(g.Paused))
		}
		omitted.add(cluster.Slug, []string{"kind", "queues"}, b.OmittedQueues)
		omitted.add(cluster.Slug, []string{"kind", "groups"}, b.OmittedGroups)
		measured.add(cluster.Slug, nil, measuredAt.Unix())
		return all.out.check()
	})
	return err
}

func oneIf(condition bool) int64 {
	if condition {
		return 1
	}
	return 0
}
