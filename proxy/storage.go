package proxy

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/quota"
)

// storageMonitor keeps the gate informed of how many bytes each active cluster retains.
type storageMonitor struct {
	log      *slog.Logger
	book     Book
	gate     *quota.Gate
	cells    *Cells
	loads    *capacity.Tracker
	interval time.Duration
	filter   changeFilter
}

// run measures once per interval until ctx ends. In a fleet, the gate chooses one gateway to measure for all.
func (m *storageMonitor) run(ctx context.Context) error {
	for now := range wait.Every(ctx, m.interval) {
		m.measureUsage(ctx, now)
	}
	return nil
}

// remeasureInterval is how often unchanged storage is measured anyway, in case Redis has missed a measurement.
const remeasureInterval = 5 * time.Minute

// measureUsage measures the clusters that have a storage quota. Cells are asked concurrently, so one that hangs delays no
// other; its last measurement stays in force.
func (m *storageMonitor) measureUsage(ctx context.Context, now time.Time) {
	snap := m.book.Snapshot()
	byCell := recentClusters(m.loads, snap, now, func(c *plans.Cluster) bool { return c.Limits.MaxRetainedBytes != nil })
	ctx, cancel := context.WithTimeout(ctx, m.interval)
	defer cancel()
	var asking sync.WaitGroup
	for cell, recent := range byCell {
		asking.Go(func() {
			ids, since := m.due(ctx, cell, recent, now)
			if err := m.measureCell(ctx, snap, cell, ids, since); err != nil {
				m.log.Warn("cannot load usage from the cell", "cell", cell, "err", err)
				m.filter.reset(cell)
				m.gate.UsageFailed(ctx, cell)
			}
		})
	}
	asking.Wait()
}

// due returns the clusters of a cell that this gateway must measure, and the value for quota.Usage.Since.
//
// Writers are measured even without a change, which corrects their estimate. One gateway of a fleet does that for all, but it
// learns of another's clusters up to an interval late. Each gateway therefore measures a change of its own readers, also of one
// that has just begun to write.
func (m *storageMonitor) due(ctx context.Context, cell string, recent cellClusters, now time.Time) ([]uuid.UUID, time.Time) {
	newWriters := m.filter.remove(cell, recent.writers)
	listing, cancel := context.WithTimeout(ctx, m.interval/4) // leaves time to measure without the list
	defer cancel()
	changed, listed := m.filter.changed(listing, m.cells, cell, recent.readers, now.Truncate(remeasureInterval))
	if !listed {
		recent.writers, changed = append(recent.writers, changed...), nil
	}
	ids, since := m.gate.UsageDuty(ctx, cell, appendIDs(nil, recent.writers), m.interval)
	return appendIDs(appendIDs(ids, changed), newWriters), since
}

func appendIDs(ids []uuid.UUID, clusters []*plans.Cluster) []uuid.UUID {
	for _, c := range clusters {
		ids = append(ids, c.ID)
	}
	return ids
}

// measureCell asks a cell what some clusters retain, and reports it to the gate.
func (m *storageMonitor) measureCell(ctx context.Context, snap *plans.Snapshot, cell string, ids []uuid.UUID, since time.Time) error {
	clusters := make(map[uuid.UUID]*plans.Cluster, len(ids))
	tenants := make([]uuid.UUID, 0, len(ids))
	for _, id := range ids {
		if c := snap.ClusterByID(id); c != nil && c.Cell == cell && clusters[c.BrokerTenant] == nil {
			clusters[c.BrokerTenant] = c
			tenants = append(tenants, c.BrokerTenant)
		}
	}
	if len(tenants) == 0 {
		return nil
	}
	found, err := m.cells.RetainedByTenant(ctx, cell, tenants)
	if err != nil {
		return err
	}
	for _, u := range found {
		if c := clusters[u.Tenant]; c != nil {
			m.gate.Measured(c, quota.Usage{RetainedBytes: u.RetainedBytes, ComputedAt: u.ComputedAt, Since: since})
		}
	}
	return nil
}
