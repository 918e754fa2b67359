package monitor

import (
	"context"
	"fmt"
	"time"

	"github.com/queengate/queengate/internal/findings"
)

const (
	// maxExpiryChecks bounds the clusters that one check reads for the event messages.expired.
	maxExpiryChecks = 200
	// maxExpiredQueues bounds the queues that one such event names.
	maxExpiredQueues = 100
)

// period is a part of a cluster's retention history.
type period struct{ from, to time.Time }

// checkExpired raises messages.expired, which counts each message in exactly one period. A period that cannot be read becomes part of
// the cluster's next one. The targets are in random order, so a slow one does not always use up the time of the same others.
func (m *Monitor) checkExpired(ctx context.Context, targets []*target) (first error) {
	ctx, cancel := context.WithTimeout(ctx, cellTimeout)
	defer cancel()
	for _, t := range targets {
		if t.unreported == nil {
			continue
		}
		if err := m.reportExpired(ctx, t, t.unreported.from, t.unreported.to); err != nil && first == nil {
			first = fmt.Errorf("check cluster %s for expired messages: %w", t.Slug, err)
		}
	}
	return first
}

func (m *Monitor) reportExpired(ctx context.Context, t *target, from, to time.Time) error {
	expiries, err := findings.ReadExpiries(m.reader(ctx, t.Cluster), from, to)
	if err != nil {
		return err
	}
	total, queues := int64(0), map[string]int64{}
	for _, e := range expiries {
		if total += e.Messages; len(queues) < maxExpiredQueues {
			queues[e.Queue] = e.Messages
		}
	}
	var data any
	if total > 0 {
		data = map[string]any{"from": from.UTC().Format(time.RFC3339), "to": to.UTC().Format(time.RFC3339), "unfinished": total, "queues": queues}
	}
	return m.db.Exec(ctx, "SELECT queengate.finish_expiry_check($1, $2, $3, $4)", t.ID, from, to, data)
}
