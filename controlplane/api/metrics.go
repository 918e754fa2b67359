package control

import (
	"net/url"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/plans"
)

// clusterUsage is what a cluster has used of its quotas.
type clusterUsage struct {
	*plans.Cluster
	retained      *int64 // nil if it is unknown
	monthMessages int64
}

// getMetrics reports the usage and schedules of the request's cluster.
func getMetrics(c *call) (any, error) {
	u, err := readUsage(c)
	if err != nil {
		return nil, err
	}
	c.query = url.Values{"group": {"month"}, "by": {"key,op"}, "from": {u.month + "-01"}}
	l, err := usageListing(c)
	if err != nil {
		return nil, err
	}
	l.where("op <> ?", "storage")
	rows, err := wholeReport(c, l)
	if err != nil {
		return nil, err
	}
	var out exposition
	counters := out.counterTable()
	for _, r := range rows {
		if r.Start.Format("2006-01") == u.month { // another gateway may be in the next month already
			values := countersOf(&r)
			counters.add(u.cluster.Slug, []string{"key", r.Key, "op", r.Op}, values[:]...)
		}
	}
	out.addLevels([]*clusterUsage{{Cluster: u.cluster, retained: u.retained, monthMessages: u.levels.MonthMessages}})
	if err := out.loadRefusalsAndSchedules(c, []uuid.UUID{c.cluster}); err != nil {
		return nil, err
	}
	return out.response()
}

// response returns the finished exposition, or refuses one that is too large.
func (e *exposition) response() (*response, error) {
	if err := e.check(); err != nil {
		return nil, err
	}
	return &response{stream: &stream{size: e.textBytes, write: e.writeText}}, nil
}

// counterTable adds the metrics of usageCounters.
func (e *exposition) counterTable() *seriesTable {
	var families []family
	for _, name := range usageCounters {
		help := "Usage since the start of the month: " + name + "."
		families = append(families, family{"queengate_cluster_" + name + "_total", "counter", help})
	}
	return e.table(families...)
}

func (e *exposition) addLevels(clusters []*clusterUsage) {
	gauge := func(name, help string, valueOf func(*clusterUsage) *int64) {
		table := e.table(family{"queengate_cluster_" + name, "gauge", help})
		for _, c := range clusters {
			if value := valueOf(c); value != nil {
				table.add(c.Slug, nil, *value)
			}
		}
	}
	gauge("retained_bytes", "Bytes stored now.", func(c *clusterUsage) *int64 { return c.retained })
	gauge("retained_limit_bytes", "The storage limit.", func(c *clusterUsage) *int64 { return c.Limits.MaxRetainedBytes })
	gauge("month_messages", "Messages charged to this month's quota.", func(c *clusterUsage) *int64 { return &c.monthMessages })
	gauge("month_limit_messages", "The monthly quota.", func(c *clusterUsage) *int64 { return c.Limits.MonthlyMessages })
}

func (e *exposition) loadRefusalsAndSchedules(c *call, clusters []uuid.UUID) error {
	if err := e.loadRefusals(c, clusters); err != nil {
		return err
	}
	return e.loadSchedules(c, clusters)
}

// loadRefusals adds a series for each limit that has refused requests of the clusters. Usage, which has the other refusals too, does
// not record their limits.
func (e *exposition) loadRefusals(c *call, clusters []uuid.UUID) error {
	rows, _ := c.db.Query(c.ctx, `SELECT c.slug, limit_name, requests FROM queengate.refusal_counts r
		JOIN queengate.clusters c ON c.id = r.cluster_id WHERE r.cluster_id = ANY ($1) AND NOT shadowed ORDER BY 1, 2`, clusters)
	refusals := e.table(family{"queengate_cluster_limit_refusals_total", "counter", "Requests that a limit has refused."})
	var cluster, limit string
	var requests int64
	_, err := pgx.ForEachRow(rows, []any{&cluster, &limit, &requests}, func() error { // reports the query's error too
		refusals.add(cluster, []string{"limit", limit}, requests)
		return e.check()
	})
	return err
}

// loadSchedules adds two series for each schedule of the clusters.
func (e *exposition) loadSchedules(c *call, clusters []uuid.UUID) error {
	rows, _ := c.db.Query(c.ctx, `SELECT c.slug, s.name, dropped_ticks, greatest(extract(epoch FROM now - next_tick), 0)::bigint
		FROM queengate.schedules s JOIN queengate.clusters c ON c.id = s.cluster_id, queengate.schedule_clock() AS now
		WHERE s.cluster_id = ANY ($1) ORDER BY 1, 2`, clusters)
	schedules := e.table(
		family{"queengate_cluster_schedule_dropped_ticks_total", "counter", "Ticks that were refused, or overtaken by a later tick."},
		family{"queengate_cluster_schedule_overdue_seconds", "gauge", "How long the current tick has waited to be pushed."},
	)
	var cluster, name string
	var dropped, overdue int64
	_, err := pgx.ForEachRow(rows, []any{&cluster, &name, &dropped, &overdue}, func() error { // reports the query's error too
		schedules.add(cluster, []string{"schedule", name}, dropped, overdue)
		return e.check()
	})
	return err
}
