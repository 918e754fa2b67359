package control

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/plans"
)

const prometheusType = "text/plain; version=0.0.4"

var labelEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

// exposition builds a response in the Prometheus text format.
type exposition struct {
	text   []byte
	name   string // of the current metric
	header string // of that metric, until its first sample
}

// metric starts a metric. It is left out unless a sample follows.
func (e *exposition) metric(name, kind, help string) {
	e.name = name
	e.header = fmt.Sprintf("# HELP %s %s\n# TYPE %[1]s %[3]s\n", name, help, kind)
}

// sample adds a series of the current metric. labels alternates between names and values.
func (e *exposition) sample(cluster string, value int64, labels ...string) {
	text := append(e.text, e.header...)
	text = append(text, e.name...)
	text = append(text, `{cluster="`...)
	text = append(text, cluster...) // a slug needs no escaping
	for i := 0; i < len(labels); i += 2 {
		text = append(text, `",`...)
		text = append(text, labels[i]...)
		text = append(text, `="`...)
		text = append(text, labelEscaper.Replace(labels[i+1])...)
	}
	text = append(text, `"} `...)
	text = strconv.AppendInt(text, value, 10)
	e.text, e.header = append(text, '\n'), ""
}

// clusterUsage is a cluster's usage in its current month.
type clusterUsage struct {
	*plans.Cluster
	counters      []usageCounts
	retained      *int64 // nil if it is unknown
	monthMessages int64
}

// usageCounts are the values of usageCounters for one set of labels.
type usageCounts struct {
	labels []string
	values [len(usageCounters)]int64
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
	cluster := &clusterUsage{Cluster: u.cluster, retained: u.retained, monthMessages: u.levels.MonthMessages}
	for _, r := range rows {
		if r.Start.Format("2006-01") == u.month { // another gateway may be in the next month already
			cluster.counters = append(cluster.counters, usageCounts{[]string{"key", r.Key, "op", r.Op}, countersOf(&r)})
		}
	}
	var out exposition
	out.writeUsage([]*clusterUsage{cluster})
	if err := out.writeSchedules(c, []uuid.UUID{c.cluster}); err != nil {
		return nil, err
	}
	return &response{Body: out.text, text: true}, nil
}

func (e *exposition) writeUsage(clusters []*clusterUsage) {
	for i, name := range usageCounters {
		e.metric("queengate_cluster_"+name+"_total", "counter", "Usage since the start of the month: "+name+".")
		for _, c := range clusters {
			for _, counts := range c.counters {
				e.sample(c.Slug, counts.values[i], counts.labels...)
			}
		}
	}
	gauge := func(name, help string, valueOf func(*clusterUsage) *int64) {
		e.metric("queengate_cluster_"+name, "gauge", help)
		for _, c := range clusters {
			if value := valueOf(c); value != nil {
				e.sample(c.Slug, *value)
			}
		}
	}
	gauge("retained_bytes", "Bytes stored now.", func(c *clusterUsage) *int64 { return c.retained })
	gauge("retained_limit_bytes", "The storage limit.", func(c *clusterUsage) *int64 { return c.Limits.MaxRetainedBytes })
	gauge("month_messages", "Messages charged to this month's quota.", func(c *clusterUsage) *int64 { return &c.monthMessages })
	gauge("month_limit_messages", "The monthly quota.", func(c *clusterUsage) *int64 { return c.Limits.MonthlyMessages })
}

// writeSchedules adds two series for each schedule of the clusters.
func (e *exposition) writeSchedules(c *call, clusters []uuid.UUID) error {
	rows, _ := c.db.Query(c.ctx, `SELECT c.slug, s.name, dropped_ticks, greatest(extract(epoch FROM now - next_tick), 0)::bigint
		FROM queengate.schedules s JOIN queengate.clusters c ON c.id = s.cluster_id, queengate.schedule_clock() AS now
		WHERE s.cluster_id = ANY ($1) ORDER BY 1, 2`, clusters) // CollectRows reports the error
	schedules, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct {
		Cluster, Name    string
		Dropped, Overdue int64
	}])
	e.metric("queengate_cluster_schedule_dropped_ticks_total", "counter", "Ticks that were refused, or overtaken by a later tick.")
	for _, s := range schedules {
		e.sample(s.Cluster, s.Dropped, "schedule", s.Name)
	}
	e.metric("queengate_cluster_schedule_overdue_seconds", "gauge", "How long the current tick has waited to be pushed.")
	for _, s := range schedules {
		e.sample(s.Cluster, s.Overdue, "schedule", s.Name)
	}
	return err
}
