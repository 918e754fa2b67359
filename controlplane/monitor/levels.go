package monitor

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// filledLimits are the limits that a cluster fills up over time.
var filledLimits = []string{
	plans.LimitStorage, plans.LimitQueues, plans.LimitPartitions, wire.LimitGroups, plans.LimitSchedules, wire.LimitKVRows, wire.LimitKVBytes,
	wire.LimitTimers, wire.LimitStreamQueries, wire.LimitEphemeralQueues, wire.LimitEphemeralBytes,
}

// clusterLevels are the storage and counts of some clusters, by the name of the limit.
type clusterLevels struct {
	byCluster map[uuid.UUID]map[string]int64
	complete  bool // every broker has responded
}

// of yields the levels of a cluster that are known. Only one broker knows its ephemeral queues.
func (l clusterLevels) of(c *plans.Cluster) iter.Seq2[plans.Definition, int64] {
	return func(yield func(plans.Definition, int64) bool) {
		used := l.byCluster[c.ID]
		for _, name := range filledLimits {
			d, _ := plans.Define(name)
			if known := len(used) > 0 && (l.complete || d.Feature != wire.FeatureEphemeral); known && !yield(d, used[name]) {
				return
			}
		}
	}
}

// readLevels returns what it knows even after an error.
func (m *Monitor) readLevels(ctx context.Context, cell string, clusters []*plans.Cluster, timeout time.Duration) (clusterLevels, error) {
	if len(clusters) == 0 {
		return clusterLevels{}, nil
	}
	var ids, tenants []uuid.UUID
	levels, byTenant := clusterLevels{byCluster: map[uuid.UUID]map[string]int64{}}, map[uuid.UUID]map[string]int64{}
	for _, c := range clusters {
		ids, tenants = append(ids, c.ID), append(tenants, c.BrokerTenant)
		levels.byCluster[c.ID] = map[string]int64{}
		byTenant[c.BrokerTenant] = levels.byCluster[c.ID]
	}
	asking, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cellErr := m.opts.Cells.Levels(asking, cell, tenants, func(tenant uuid.UUID, limit string, n int64) {
		byTenant[tenant][limit] = max(byTenant[tenant][limit], n)
	})
	var id uuid.UUID
	var schedules int64
	err := m.db.Each(ctx, "SELECT cluster_id, count(*) FROM queengate.schedules WHERE cluster_id = ANY ($1) GROUP BY 1", []any{ids}, []any{&id, &schedules}, func() {
		if used := levels.byCluster[id]; len(used) > 0 {
			used[plans.LimitSchedules] = schedules
		}
	})
	if err != nil {
		return clusterLevels{}, fmt.Errorf("count schedules: %w", err)
	}
	if cellErr != nil {
		return levels, fmt.Errorf("read the levels in cell %s: %w", cell, cellErr)
	}
	levels.complete = true
	return levels, nil
}

func limitFindings(c *plans.Cluster, d plans.Definition, used int64) []findings.Finding {
	amount, mode := d.Amount(&c.Limits), c.Limits.Mode(d.Name)
	if amount == nil || mode == plans.Off {
		return nil
	}
	blocked := d.Name == plans.LimitStorage && c.StorageBlocked()
	return findings.OfLimit(d.Name, d.Label, d.Advice, used, *amount, mode == plans.Enforce, blocked)
}

// raiseQuotaEvents raises quota.threshold_reached. It skips the levels that can neither reach a threshold nor reset one, which are nearly all.
func (m *Monitor) raiseQuotaEvents(ctx context.Context, clusters []*plans.Cluster, levels clusterLevels) error {
	if len(clusters) == 0 {
		return nil
	}
	type alert struct {
		cluster uuid.UUID
		quota   string
	}
	var a alert
	raised := map[alert]bool{}
	err := m.db.Each(ctx, "SELECT DISTINCT cluster_id, quota FROM queengate.webhook_alerts, split_part(name, ' ', 1) quota WHERE cluster_id IS NOT NULL AND quota = ANY ($1)",
		[]any{filledLimits}, []any{&a.cluster, &a.quota}, func() { raised[a] = true })
	var rows []map[string]any
	for _, c := range clusters {
		for d, used := range levels.of(c) {
			if most := d.Amount(&c.Limits); most != nil && *most > 0 && c.Limits.Mode(d.Name) != plans.Off && (used > *most/2 || raised[alert{c.ID, d.Name}]) {
				rows = append(rows, map[string]any{"cluster": c.ID, "quota": d.Name, "used": used, "most": *most})
			}
		}
	}
	if err != nil || len(rows) == 0 {
		return err
	}
	return m.db.Exec(ctx, "SELECT queengate.raise_quota_events(cluster, quota, used, most) FROM json_to_recordset($1) l (cluster uuid, quota text, used bigint, most bigint)", rows)
}
