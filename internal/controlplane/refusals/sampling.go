package refusals

import (
	"fmt"
	"maps"
	"time"

	"github.com/google/uuid"
	"golang.org/x/time/rate"

	"github.com/queengate/queengate/wire"
)

const (
	keptPerSecond = 5
	keptBurst     = 1000
	// causeInterval is how often a cause is kept regardless, so that a flood of one does not hide another.
	causeInterval = 10 * time.Second
)

var samplingRule = fmt.Sprintf("Each gateway keeps every refusal of a cluster up to %d per second, with a burst of %d. Above that they are sampled.",
	keptPerSecond, keptBurst)

type cause struct {
	code  wire.Code
	limit string
}

// sampler selects the refusals to keep of one cluster.
type sampler struct {
	budget   *rate.Limiter
	lastKept map[cause]time.Time
	skipped  bool // since the last one that was kept
}

func (s *sampler) keep(e *wire.Error, now time.Time) bool {
	c := cause{code: e.Code}
	if e.Limit != nil {
		c.limit = e.Limit.Name
	}
	if !s.budget.AllowN(now, 1) && now.Sub(s.lastKept[c]) < causeInterval {
		return false
	}
	s.lastKept[c] = now
	return true
}

// samplers holds a sampler for each cluster with recent refusals.
type samplers struct {
	byCluster map[uuid.UUID]*sampler
	swept     time.Time
}

func (all *samplers) of(cluster uuid.UUID, now time.Time) *sampler {
	if s := all.byCluster[cluster]; s != nil {
		return s
	}
	if now.Sub(all.swept) > time.Minute {
		all.swept = now
		maps.DeleteFunc(all.byCluster, func(_ uuid.UUID, s *sampler) bool { return s.budget.TokensAt(now) >= keptBurst })
	}
	s := &sampler{budget: rate.NewLimiter(keptPerSecond, keptBurst), lastKept: map[cause]time.Time{}}
	all.byCluster[cluster] = s
	return s
}
