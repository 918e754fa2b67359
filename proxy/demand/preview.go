package demand

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

const (
	previewWorkers   = 2 // each uses a core and a connection
	clustersPerQuery = 25
)

var definitions = plans.Definitions()

// Change is a cluster before and after a change of its plan.
type Change struct {
	Before, After *plans.Cluster
	Levels        map[string]int64 // what it holds now, by the name of the limit
	Replay        Replay
}

// Replay selects the limits of a Change to replay. Each value includes those before it.
type Replay int

// The values of Replay.
const (
	StricterLimits Replay = iota
	ChangedLimits
	AllLimits
)

func (c *Change) replays(stricter, changed bool) bool {
	return stricter || changed && c.Replay == ChangedLimits || c.Replay == AllLimits
}

// replaysAmount returns both values of a limit that is not a rate, and whether they are compared.
func (c *Change) replaysAmount(d *plans.Definition) (before, after float64, ok bool) {
	before, after = allowed(d, &c.Before.Limits), allowed(d, &c.After.Limits)
	return before, after, !math.IsInf(min(before, after), 1) && c.replays(after < before, after != before)
}

// allowed returns the enforced value of a limit that is not a rate, or infinity.
func allowed(d *plans.Definition, l *plans.Limits) float64 {
	if v := d.Amount(l); v != nil && d.Name != "" && l.Mode(d.Name) == plans.Enforce {
		return float64(*v)
	}
	return math.Inf(1)
}

// unboundedPolicy returns the policy in force for queues without retention.
func unboundedPolicy(l *plans.Limits) plans.Unbounded {
	if l.MaxRetentionSeconds == nil || l.Mode(plans.LimitRetention) != plans.Enforce {
		return plans.AllowUnbounded
	}
	return l.Unbounded
}

func (c *Change) restrictsUnbounded() bool {
	return unboundedPolicy(&c.After.Limits) > unboundedPolicy(&c.Before.Limits)
}

// NeedsLevels reports whether a count or size is compared, so that Preview may look at Levels.
func (c *Change) NeedsLevels() bool {
	return c.restrictsUnbounded() || slices.ContainsFunc(definitions, func(d plans.Definition) bool {
		_, _, ok := c.replaysAmount(&d)
		return ok
	})
}

// Impacts are the results of a preview, in the order of its changes.
type Impacts struct {
	Worse     []wire.PlanImpact // limits that would restrict a cluster more than before
	Remaining []wire.PlanImpact // other replayed limits that restrict it now or would do so
}

// awaitTurn waits until no other preview runs, or ctx ends. Tenants take turns, and previews of whole plans share one.
func (r *Recorder) awaitTurn(ctx context.Context, changes []Change) bool {
	var tenant uuid.UUID
	if len(changes) == 1 {
		tenant = changes[0].Before.TenantID
	}
	return r.previewing.Enter(tenant, 0, math.MaxInt64, ctx.Done())
}

// Preview replays the Window before now. Calls run one at a time.
func (r *Recorder) Preview(ctx context.Context, changes []Change, now time.Time) (all Impacts, _ error) {
	if !r.awaitTurn(ctx, changes) {
		return all, ctx.Err()
	}
	defer r.previewing.Leave()
	if err := r.Flush(ctx, now); err != nil {
		return all, err
	}
	batches := slices.Collect(slices.Chunk(changes, clustersPerQuery))
	impacts := make([]Impacts, len(batches))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(previewWorkers)
	for i, batch := range batches {
		group.Go(func() (err error) {
			impacts[i], err = r.previewBatch(ctx, batch, now)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return all, fmt.Errorf("replay demand: %w", err)
	}
	for _, some := range impacts {
		all.Worse, all.Remaining = append(all.Worse, some.Worse...), append(all.Remaining, some.Remaining...)
	}
	return all, nil
}

func (r *Recorder) previewBatch(ctx context.Context, changes []Change, now time.Time) (impacts Impacts, err error) {
	var (
		from    = now.Add(-Window)
		columns [columnCount]bool
		ids     []uuid.UUID
		byID    = map[uuid.UUID]*comparison{}
	)
	for _, change := range changes {
		c := &comparison{Change: change, from: from.Unix(), columns: &columns}
		if c.prepare(); len(c.results) > 0 {
			ids, byID[c.After.ID] = append(ids, c.After.ID), c
		}
	}
	if slices.Contains(columns[:], true) {
		err = r.read(ctx, ids, columns, from, now, func(h *hourSum) {
			for _, step := range byID[h.cluster].steps {
				step(h)
			}
		})
	}
	for _, id := range ids {
		c := byID[id]
		for _, result := range c.results {
			impact, effect := result()
			impact.Cluster, impact.Tenant = c.After.Slug, c.After.Tenant
			if effect == worse {
				impacts.Worse = append(impacts.Worse, impact)
			} else if effect == remaining {
				impacts.Remaining = append(impacts.Remaining, impact)
			}
		}
	}
	return impacts, err
}

// effect says which list of Impacts a limit belongs in.
type effect int

const (
	unaffected effect = iota
	remaining
	worse
)

// comparison replays one cluster under both versions of its limits.
type comparison struct {
	Change
	from    int64                              // Unix seconds
	columns *[columnCount]bool                 // that the steps read
	steps   []func(*hourSum)                   // run for each hour, in order
	results []func() (wire.PlanImpact, effect) // run at the end
}

func (c *comparison) prepare() {
	for i := range definitions {
		if d := &definitions[i]; d.Burst != "" {
			c.compareRate(d)
		} else {
			c.compareAmount(d)
		}
	}
	for i, f := range features {
		if c.Before.Features[string(f)] && !c.After.Features[string(f)] {
			uses := c.sizesAbove(sizeFeatures+sizeID(i), 0)
			c.results = append(c.results, func() (wire.PlanImpact, effect) {
				uses.peak = uses.refused
				return describe(wire.PlanImpact{Limit: "feature:" + string(f), Unit: "requests"}, &tally{}, uses, true)
			})
		}
	}
	if n := c.Levels[wire.LevelUnbounded]; n > 0 && c.restrictsUnbounded() {
		c.results = append(c.results, func() (wire.PlanImpact, effect) {
			return wire.PlanImpact{Limit: wire.LevelUnbounded, Unit: "queues", Peak: float64(n), OverNow: true}, worse
		})
	}
}

func (c *comparison) step(column seriesID, f func(*hourSum)) {
	c.columns[column], c.steps = true, append(c.steps, f)
}

func (c *comparison) sizesAbove(id sizeID, most float64) *tally {
	t := new(tally)
	c.step(sizesColumn, func(h *hourSum) { t.replaySizes(h.sizes, id, most, c.from) })
	return t
}

func (c *comparison) compareRate(d *plans.Definition) {
	before, limitedBefore := rateOf(d, &c.Before.Limits)
	after, limited := rateOf(d, &c.After.Limits)
	if limited && hasHiddenDemand(seriesOf(d.Name)) {
		after.raised = c.raisedBesides(d.Name)
	}
	stricter := limited && (!limitedBefore || !after.covers(before))
	if !limited && !limitedBefore || !c.replays(stricter, limited != limitedBefore || after != before) {
		return
	}
	old := func() *tally { return new(tally) }
	changed := old
	if limitedBefore {
		old = c.replayRate(d.Name, before)
	}
	if limited {
		changed = c.replayRate(d.Name, after)
	}
	c.results = append(c.results, func() (wire.PlanImpact, effect) {
		impact := wire.PlanImpact{Limit: d.Name, Field: d.Column, Unit: d.Unit, Allowed: after.perSecond, Unlimited: !limited}
		return describe(impact, old(), changed(), stricter)
	})
}

// raisedBesides returns the rates, other than the named one, that admit more pushes after the change.
func (c *Change) raisedBesides(name string) refusers {
	raises := func(other string) bool {
		d, _ := plans.Define(other)
		before, limitedBefore := rateOf(&d, &c.Before.Limits)
		after, limited := rateOf(&d, &c.After.Limits)
		return other != name && limitedBefore && (!limited || !before.covers(after))
	}
	return refusers{messages: raises(plans.LimitMessages), bytes: raises(plans.LimitBytes), requests: raises(plans.LimitRequests)}
}

// replayRate adds the steps for a rate, and returns a function that gives their result.
func (c *comparison) replayRate(name string, r rate) func() *tally {
	b := newBucket(seriesOf(name), r)
	c.step(b.id, func(h *hourSum) { b.replay(h, c.from) })
	if hasHiddenDemand(b.id) {
		for _, column := range hiddenColumns {
			c.columns[column] = true
		}
	}
	// A batch above the burst never passes, but the average size of its second can hide it.
	oversized := new(tally)
	if id, ok := sizeOfLimit[name]; ok {
		oversized = c.sizesAbove(id, r.burst)
	}
	return func() *tally {
		b.refused, b.last = max(b.refused, oversized.refused), max(b.last, oversized.last)
		return &b.tally
	}
}

func (c *comparison) compareAmount(d *plans.Definition) {
	before, after, ok := c.replaysAmount(d)
	if !ok {
		return
	}
	old, changed, level := c.replayAmount(d.Name, before), c.replayAmount(d.Name, after), float64(c.Levels[d.Name])
	_, isSize := sizeOfLimit[d.Name]
	_, isQuota := sizesOfQuota[d.Name]
	if isQuota && after < before && level >= after { // it would refuse every push that has passed, too
		c.step(sizesColumn, func(h *hourSum) { changed.replaySizes(h.sizes, sizeStores, 0, c.from) })
	}
	c.results = append(c.results, func() (wire.PlanImpact, effect) {
		impact := wire.PlanImpact{Limit: d.Name, Field: d.Column, Unit: d.Unit, Allowed: after, Peak: level, OverNow: level > after}
		if math.IsInf(after, 1) {
			impact.Allowed, impact.Unlimited = 0, true
		}
		impact, e := describe(impact, old, changed, after < before)
		// Refusals are not predicted for counts, but one that has reached its limit cannot grow.
		switch {
		case level == 0 || isSize && level <= before:
		case level >= after && after < before && !isSize:
			e = worse
		case level >= before:
			e = max(e, remaining)
		}
		return impact, e
	})
}

func (c *comparison) replayAmount(name string, most float64) *tally {
	t := new(tally)
	ids, isQuota := sizesOfQuota[name]
	switch id, isSize := sizeOfLimit[name]; {
	case isSize:
		return c.sizesAbove(id, most)
	case name == plans.LimitParked:
		c.step(seriesParked, func(h *hourSum) { t.replayParked(h, most, c.from) })
	case isQuota:
		refusals := &quotaReplay{ids: ids, allowed: most}
		c.step(sizesColumn, func(h *hourSum) { refusals.replay(t, h.sizes, c.from) })
	}
	return t
}

// describe completes an impact from the replays under both versions of its limit.
func describe(impact wire.PlanImpact, before, after *tally, stricter bool) (wire.PlanImpact, effect) {
	impact.Refused, impact.RefusedBefore, impact.Delayed, impact.Seconds = after.refused, before.refused, after.delayed, after.seconds
	impact.Peak = max(impact.Peak, float64(after.peak), float64(before.peak))
	if after.last > 0 {
		impact.LastAt = time.Unix(after.last, 0).UTC()
	}
	switch {
	case stricter && (impact.OverNow || cmp.Or(after.refused-before.refused, after.delayed-before.delayed) > 0):
		return impact, worse
	case impact.OverNow || before.refused+before.delayed+after.refused+after.delayed > 0:
		return impact, remaining
	}
	return impact, unaffected
}
