package monitor

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/plans"
)

// This file stores the current findings and backlogs of all clusters, which the admin API lists. Findings about a whole cell are
// left out, since the activity report shows them once.

// saveControlFindings replaces the findings that the control database shows, in all clusters.
func (m *Monitor) saveControlFindings(ctx context.Context, found map[uuid.UUID][]findings.Finding) error {
	byCluster := map[string][]findings.Ranked{}
	for id, all := range found {
		if ranked := findings.Rank(all, m.now()); len(ranked) > 0 {
			byCluster[id.String()] = ranked
		}
	}
	if err := m.db.Exec(ctx, "SELECT queengate.save_source_findings($1, $2)", fromControl, byCluster); err != nil {
		return fmt.Errorf("save the current findings: %w", err)
	}
	return nil
}

// saveReading stores a cluster's backlog, and its findings from the sources that were read.
func (m *Monitor) saveReading(ctx context.Context, c *plans.Cluster, found observed, queues *findings.Queues, levels clusterLevels) error {
	if c.Status >= plans.Paused { // its queues are not checked, so their last findings would never end
		found = observed{fromLevels: nil, fromEphemeral: nil, fromRetention: nil, fromQueues: nil}
	}
	bySource := map[string][]findings.Ranked{}
	for source, all := range found {
		bySource[source] = findings.Rank(all, m.now())
	}
	var retained *int64
	if bytes, known := levels.byCluster[c.ID][plans.LimitStorage]; known {
		retained = &bytes
	}
	err := m.db.Exec(ctx, "SELECT queengate.save_cluster_reading($1, $2, $3, $4)", c.ID, bySource, queues.Figures(), retained)
	if err != nil {
		return fmt.Errorf("save the backlog: %w", err)
	}
	return nil
}
