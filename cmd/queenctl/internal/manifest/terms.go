package manifest

import (
	"cmp"
	"fmt"

	"github.com/queengate/queengate/wire"
)

// terms are the conditions that a cluster's queues and schedules must meet once its plan and settings are applied.
type terms struct {
	isNew     bool // the cluster does not exist yet
	limits    wire.Limits
	modes     wire.Modes
	unbounded string // the policy for queues without retention

	// A cluster with exceeds_plan is restoring from its creation until its queues and schedules exist. Its restoreModes
	// are in force meanwhile, and then finalModes.
	restoring  bool
	finalModes wire.Modes
}

func currentTerms(l wire.EffectiveLimits) terms {
	t := terms{limits: l.Limits, modes: wire.Modes{}, unbounded: l.UnboundedRetention}
	for _, level := range l.Levels {
		t.modes[level.Name] = level.Mode
	}
	return t
}

func futureTerms(plan planSpec, c wire.Cluster) terms {
	return terms{
		limits: merged(wire.Limits(plan.Limits), c.Overrides), modes: merged(plan.Modes, c.Modes),
		unbounded: inherit(c.UnboundedRetention, plan.UnboundedRetention),
	}
}

// limit returns a limit, given by its names in limits and in modes, or nil if it refuses nothing.
func (t terms) limit(field, name string) *float64 {
	if cmp.Or(t.modes[name], "enforce") != "enforce" {
		return nil
	}
	return t.limits[field]
}

// enforced is limit for the requests of this apply.
func (t terms) enforced(field, name string) *float64 {
	if t.restoring {
		return nil
	}
	return t.limit(field, name)
}

// refusal classifies an error in which the plan refuses an object. Once the cluster exists, its tenant can be the cause.
func (t terms) refusal(err error) error {
	if t.isNew {
		return err
	}
	return trouble(err)
}

func (t terms) allowsNoRequests() bool {
	rate := t.enforced("max_req_per_sec", "req")
	return rate != nil && *rate == 0
}

func inherit(own, ofPlan string) string {
	if own == "" || own == "inherit" {
		return ofPlan
	}
	return own
}

// futurePlan returns a plan as it will be after the apply.
func (d *differ) futurePlan(code string, newlyAssigned bool) (planSpec, error) {
	plans, err := d.plans()
	plan, changed := d.changedPlans[code]
	if !changed {
		plan = specOf(plans[code])
	}
	switch {
	case err != nil:
	case plan.Code == "":
		err = fmt.Errorf("%s is neither in the file nor on the server", code)
	case newlyAssigned && !*plan.Active && plans[code].Code != "" && !plans[code].Active:
		err = trouble(fmt.Errorf("%s is not active, and takes no more clusters", code))
	case newlyAssigned:
		d.assigned[code] = true
	}
	return plan, err
}

// combinedLimits returns a plan's limits with overrides. An override may be too small for the plan's batch or payload size,
// which the server would refuse within one set of limits, so those sizes shrink to what can pass.
func combinedLimits(plan planSpec, overrides wire.Limits) wire.Limits {
	limits := merged(wire.Limits(plan.Limits), overrides)
	burst := limits["msgs_burst"]
	if rate := limits["max_msgs_per_sec"]; rate == nil {
		burst = nil
	} else if burst == nil {
		burst = new(max(1, 2**rate))
	}
	shrink := func(size string, most *float64) {
		if overrides[size] == nil && limits[size] != nil && most != nil {
			limits[size] = new(min(*limits[size], float64(int64(*most))))
		}
	}
	shrink("max_batch_items", burst)
	shrink("max_payload_bytes", limits["max_body_bytes"])
	if rate := limits["max_bytes_per_sec"]; rate != nil && *rate > 0 {
		shrink("max_payload_bytes", limits["bytes_burst"])
	}
	return limits
}

// asOverrides returns a patch that gives a cluster on the plan old the limits that it will have on another. It lets the server
// preview a plan that is not saved yet.
func asOverrides(old wire.Plan, plan planSpec, c wire.Cluster) wire.ClusterPatch {
	enforced := wire.Modes{}
	for name := range old.Modes {
		enforced[name] = "enforce"
	}
	t := futureTerms(plan, c)
	return wire.ClusterPatch{
		Overrides: replacing(old.Limits, combinedLimits(plan, c.Overrides)), Modes: merged(enforced, t.modes),
		UnboundedRetention: &t.unbounded, MonthlyBasis: new(inherit(c.MonthlyBasis, plan.MonthlyBasis)),
	}
}
