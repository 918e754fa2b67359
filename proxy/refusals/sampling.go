package refusals

import (
	"fmt"
	"maps"
	"math"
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

// The budget of the whole gateway bounds the work of the control database, however many clusters are refused.
const (
	gatewayPerSecond = 200
	gatewayBurst     = 2000
	// reserve is a further burst, which goes first to the samples that have had the fewest refusals kept; see reserveFor.
	reserve = 1000
	// keptHalfLife is how long it takes a kept refusal to count half in that order.
	keptHalfLife = time.Minute
)

var samplingRule = fmt.Sprintf("Each gateway keeps every refusal of a cluster up to %d per second, with a burst of %d, "+
	"while all clusters together stay below %d per second, with a burst of %d. Above that they are sampled.",
	keptPerSecond, keptBurst, gatewayPerSecond, gatewayBurst)

type cause struct {
	code   wire.Code
	limit  string
	reason wire.TokenReason
}

// sample names the refusals that share a budget. Anyone can have a token refused on a cluster, so those refusals have their own.
type sample struct {
	cluster uuid.UUID
	tokens  bool
}

// sampler holds the budget and the history of one sample.
type sampler struct {
	budget   *rate.Limiter
	lastKept map[cause]time.Time
	skipped  bool // since the last one that was kept

	kept   float64 // decays from keptAt on
	keptAt time.Time
}

// recentlyKept returns the number of kept refusals, weighted by their age.
func (s *sampler) recentlyKept(now time.Time) float64 {
	age := max(0, now.Sub(s.keptAt))
	return s.kept * math.Exp2(-age.Seconds()/keptHalfLife.Seconds())
}

// reserveFor returns how much of the gateway's budget a sample must leave to others. It rises with every refusal that was kept, so
// busy samples end up with equal shares, and the last of the budget is left to quiet ones.
func reserveFor(recentlyKept float64) float64 {
	const most = 500 // somewhat more than a sample reaches at keptPerSecond
	return reserve * math.Sqrt(min(1, recentlyKept/most))
}

// samplers holds a sampler for each sample with recent refusals, and the budget that they share.
type samplers struct {
	budget   *rate.Limiter
	bySample map[sample]*sampler
	swept    time.Time
}

func newSamplers() samplers {
	return samplers{budget: rate.NewLimiter(gatewayPerSecond, gatewayBurst+reserve), bySample: map[sample]*sampler{}}
}

// keep reports whether to keep a refusal of s, and charges both budgets if so.
func (all *samplers) keep(s *sampler, c cause, now time.Time) bool {
	causeIsDue := now.Sub(s.lastKept[c]) >= causeInterval
	if !causeIsDue && s.budget.TokensAt(now) < 1 {
		return false
	}
	kept := s.recentlyKept(now)
	rank := kept
	if causeIsDue {
		rank = min(rank, 1)
	}
	if c.reason != "" { // anyone can have a token refused on any number of clusters
		rank += 0.5
	}
	if all.budget.TokensAt(now) < 1+reserveFor(rank) {
		return false
	}
	all.budget.AllowN(now, 1)
	s.budget.AllowN(now, 1)
	s.lastKept[c] = now
	s.kept, s.keptAt = kept+1, now
	return true
}

func (all *samplers) of(name sample, now time.Time) *sampler {
	if s := all.bySample[name]; s != nil {
		return s
	}
	if now.Sub(all.swept) > time.Minute {
		all.swept = now
		maps.DeleteFunc(all.bySample, func(_ sample, s *sampler) bool {
			return s.budget.TokensAt(now) >= keptBurst && s.recentlyKept(now) < 0.1
		})
	}
	s := &sampler{budget: rate.NewLimiter(keptPerSecond, keptBurst), lastKept: map[cause]time.Time{}}
	all.bySample[name] = s
	return s
}
