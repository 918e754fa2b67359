package webhook

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// The sources of findings. Each can fail alone, and only a source that was read can end its findings.
const (
	fromControl   = "control"   // the control database
	fromDatabase  = "database"  // the health of the cell's database
	fromCell      = "cell"      // the cell's switches
	fromQueues    = "queues"    // the cluster's queues and groups
	fromLevels    = "levels"    // its storage and counts
	fromEphemeral = "ephemeral" // its ephemeral queues, which only one broker knows
)

// levelsTimeout bounds the reading of switches and levels, so that one hung broker leaves time for the queues.
const levelsTimeout = 5 * time.Second

var sources = []string{fromDatabase, fromCell, fromControl, fromLevels, fromEphemeral, fromQueues}

// observed holds a cluster's findings by source. A source that could not be read has no key.
type observed map[string][]findings.Finding

// Attention computes the findings of one cluster now, by the rules that also raise events. It fails only if the control
// database does. ctx needs a deadline.
func (s *Service) Attention(ctx context.Context, c *plans.Cluster) (findings.Attention, error) {
	control, err := s.readControl(ctx, []*plans.Cluster{c})
	if err != nil {
		return findings.Attention{}, err
	}
	var found observed
	var levels clusterLevels
	var asking sync.WaitGroup
	asking.Go(func() { found, _ = s.readCell(ctx, c.Cell) }) // a failure shows as a missing source
	asking.Go(func() { levels, _ = s.readLevels(ctx, c.Cell, []*plans.Cluster{c}) })
	asking.Wait()
	if _, responds := found[fromCell]; responds {
		own, _, _ := s.readCluster(ctx, c, levels)
		maps.Copy(found, own)
	}
	found[fromControl] = control[c.ID]
	var all []findings.Finding
	for _, source := range sources {
		all = append(all, found[source]...)
	}
	return findings.Summarize(all, c.Slug, len(found) == len(sources)), nil
}

// readCell returns what it knows even after an error.
func (s *Service) readCell(ctx context.Context, cell string) (observed, error) {
	ctx, cancel := context.WithTimeout(ctx, levelsTimeout)
	defer cancel()
	switches, err := s.opts.Maintenance(ctx, cell, wire.CellMaintenance{})
	found := observed{}
	if err == nil || switches.Problem != "" { // the gateway knows the problem from its health checks
		found[fromDatabase] = findings.OfDatabase(switches.Problem)
	}
	if err != nil {
		return found, fmt.Errorf("read the switches of cell %s: %w", cell, err)
	}
	found[fromCell] = findings.OfSwitches(switches)
	return found, nil
}

// readCluster checks a cluster's queues, and compares levels that were read before with its limits. A cell reports zero levels
// for a cluster that has moved away but refuses to list its queues, so the levels count only if that succeeds.
func (s *Service) readCluster(ctx context.Context, c *plans.Cluster, levels clusterLevels) (observed, findings.Queues, error) {
	queues, err := findings.OfQueues(func(path string, out any) error { return s.opts.Read(ctx, c, path, out) })
	if err != nil {
		return observed{}, queues, fmt.Errorf("check the queues of cluster %s: %w", c.Slug, err)
	}
	found := observed{fromQueues: queues.Findings}
	used := levels.byCluster[c.ID]
	if len(used) == 0 {
		return found, queues, nil
	}
	found[fromLevels] = nil
	if levels.complete {
		found[fromEphemeral] = nil
	}
	for _, name := range slices.Concat([]string{plans.LimitStorage}, countedLimits) {
		d, _ := plans.Define(name)
		source := fromLevels
		if d.Feature == wire.FeatureEphemeral {
			source = fromEphemeral
		}
		if known, ok := found[source]; ok {
			found[source] = append(known, limitFindings(c, d, used[name])...)
		}
	}
	return found, queues, nil
}

// clusterLevels are the storage and counts of some clusters, by the name of the limit.
type clusterLevels struct {
	byCluster map[uuid.UUID]map[string]int64
	complete  bool // every broker has responded
}

// readLevels returns what it knows even after an error.
func (s *Service) readLevels(ctx context.Context, cell string, clusters []*plans.Cluster) (clusterLevels, error) {
	var ids, tenants []uuid.UUID
	levels, byTenant := clusterLevels{byCluster: map[uuid.UUID]map[string]int64{}}, map[uuid.UUID]map[string]int64{}
	for _, c := range clusters {
		ids, tenants = append(ids, c.ID), append(tenants, c.BrokerTenant)
		levels.byCluster[c.ID] = map[string]int64{}
		byTenant[c.BrokerTenant] = levels.byCluster[c.ID]
	}
	asking, cancel := context.WithTimeout(ctx, levelsTimeout)
	defer cancel()
	cellErr := s.opts.Levels(asking, cell, tenants, func(tenant uuid.UUID, limit string, n int64) {
		byTenant[tenant][limit] = max(byTenant[tenant][limit], n)
	})
	var id uuid.UUID
	var schedules int64
	err := s.each(ctx, "SELECT cluster_id, count(*) FROM queengate.schedules WHERE cluster_id = ANY ($1) GROUP BY 1", []any{ids}, []any{&id, &schedules}, func() {
		if used := levels.byCluster[id]; len(used) > 0 {
			used[plans.LimitSchedules] = schedules
		}
	})
	if levels.complete = cellErr == nil; err != nil {
		levels = clusterLevels{}
	}
	if err = errors.Join(cellErr, err); err != nil {
		err = fmt.Errorf("read the levels in cell %s: %w", cell, err)
	}
	return levels, err
}

// A limit is a finding from nearlyFull percent, and once reported it stays one down to stillFull.
const (
	nearlyFull = 80
	stillFull  = 75
)

// quotas are the limits that refuse all pushes once they are reached.
var quotas = map[string]struct{ full, free string }{
	plans.LimitStorage: {"the storage quota is full", "The storage quota no longer refuses pushes"},
	plans.LimitMonth:   {"the monthly quota is used up", "The monthly quota no longer refuses pushes"},
}

// remedies say what to do about the limits that finished work fills.
var remedies = map[string]string{
	plans.LimitStorage:    "; set a retention to delete completed messages",
	plans.LimitPartitions: "; set a retention, since empty partitions do not count",
}

func limitFindings(c *plans.Cluster, d plans.Definition, used int64) (all []findings.Finding) {
	limit, mode := d.Amount(&c.Limits), c.Limits.Mode(d.Name)
	if limit == nil || mode == plans.Off {
		return nil
	}
	if quota, ok := quotas[d.Name]; ok && mode == plans.Enforce && used >= *limit {
		all = append(all, findings.Finding{
			ID: findings.ID(findings.Limit, d.Name, "full"), Kind: findings.Limit, Severity: findings.Critical, Page: "limits",
			Text: "Pushes are refused: " + quota.full, Ended: quota.free,
		})
	}
	if *limit > 0 && used*100 >= *limit*stillFull {
		percent := used * 100 / *limit
		all = append(all, findings.Finding{
			ID: findings.ID(findings.Limit, d.Name), Kind: findings.Limit, Severity: findings.Warning, Page: "limits", Fading: percent < nearlyFull,
			Text:  fmt.Sprintf("%s limit: %d%% used%s", d.Label, percent, remedies[d.Name]),
			Ended: fmt.Sprintf("%s limit: no longer nearly used up", d.Label),
		})
	}
	return all
}
