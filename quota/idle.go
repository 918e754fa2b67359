package quota

import (
	"context"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/limit"
)

// Idle partitions do not count against the plan. Only brokers see a partition become idle or busy, so the limiter subtracts
// their last count. It may then admit too much, which the broker refuses.

// idleCounter is a NameLister that can also count the idle partitions of the queues with more than over partitions.
type idleCounter interface {
	IdlePartitions(ctx context.Context, c *plans.Cluster, over int64) (map[string]int64, error)
}

// idleRefresh is the time between listings while a queue grows near its limit.
const idleRefresh = time.Minute

// idlePartitions is what the last listing of a cluster's names found.
type idlePartitions struct {
	byQueue   map[string]int64
	loaded    bool
	unknown   bool // the listing failed, and no earlier count can stand in; only the broker decides
	nearLimit bool // a queue has since grown within the last fifth of its limit
}

// among returns the largest count of the queues in pairs.
func (p *idlePartitions) among(pairs []Pair) (idle int64) {
	if p.unknown {
		return limit.MaxNames
	}
	for i := 0; len(p.byQueue) > 0 && i < len(pairs); i++ {
		idle = max(idle, p.byQueue[pairs[i].Queue])
	}
	return idle
}

// subtract takes the idle partitions out of a request's counts.
func (p *idlePartitions) subtract(s *limit.CountChange, pairs []Pair) {
	idle := int(p.among(pairs))
	s.Partitions, s.GrowsTo = max(0, s.Partitions-idle), max(0, s.GrowsTo-idle)
}

// update records the result of a listing. tooLarge means that later ones will fail too.
func (p *idlePartitions) update(byQueue map[string]int64, err error, tooLarge bool) {
	if err == nil {
		*p = idlePartitions{byQueue: byQueue, loaded: true}
	} else if tooLarge || !p.loaded {
		*p = idlePartitions{unknown: true}
	}
}

// countIdle asks the broker only if a listed queue has more than half of the partitions that it may have.
func (lim *Limiter) countIdle(ctx context.Context, c *plans.Cluster, listed *limit.Registry) (map[string]int64, error) {
	half := *c.Limits.MaxPartitionsPerQueue / 2
	for _, names := range listed.Queues {
		if int64(len(names.Partitions)) > half {
			return lim.idle.IdlePartitions(ctx, c, half)
		}
	}
	return nil, nil
}
