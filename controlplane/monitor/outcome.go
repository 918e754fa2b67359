package monitor

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/plans"
)

// selectRemoval finds the latest of the audit actions $4 in a period that concerns the queue or schedule $5, or its group $6. A target
// has the names in a request's path, joined by slashes.
const selectRemoval = `SELECT action FROM queengate.data_operations WHERE cluster_id = $1 AND at BETWEEN $2 AND $3 AND action = ANY ($4) AND CASE
		WHEN action = 'dead_letter_deleted' THEN true
		WHEN starts_with(action, 'group_') THEN target = $6 OR starts_with(target || '/', $6 || '/' || $5 || '/')
		ELSE target = $5 END
	ORDER BY at DESC LIMIT 1`

// outcomeOf determines how a finding has ended. It has recovered unless the queues, the audit log or the retention history show that
// work was removed during its last occurrence.
func (r *reporter) outcomeOf(ctx context.Context, t *tracked) (findings.Outcome, error) {
	f, kind, outcome := &t.finding, t.kind(), findings.Recovered
	switch {
	case kind.Past, f.Expired != "" && r.at.After(f.Expires):
		outcome = findings.Lapsed
	case f.Kind == findings.Status && r.cluster.Status != plans.Active:
		outcome = findings.Superseded
	case t.source == fromQueues:
		outcome = r.queues.OutcomeOf(f, t.DeadLetters)
	}
	if outcome != findings.Recovered || kind.EndedBy == nil {
		return outcome, nil
	}
	// The margins allow for the time between readings, and for the clocks of other servers.
	from, to := t.Began.Add(-r.opts.Interval), t.since.Add(r.opts.Interval+time.Second)
	var action string
	err := r.db.Each(ctx, selectRemoval, []any{r.cluster.ID, from, to, slices.Collect(maps.Keys(kind.EndedBy)), cmp.Or(f.Queue, f.Schedule), f.Group},
		[]any{&action}, func() { outcome = kind.EndedBy[action] })
	if err != nil || outcome != findings.Recovered || !kind.Backlog {
		return outcome, err
	}
	if to.Sub(from) > day || to.Before(from) {
		from = to.Add(-day)
	}
	ctx, cancel := context.WithTimeout(ctx, cellTimeout)
	defer cancel()
	return findings.ReadBacklogOutcome(r.reader(ctx, r.cluster.Cluster), f, from, to)
}
