package control

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// The database owns the rules for limits and modes. These checks apply them entry by entry to name the bad field.

// checkEntries refuses the first entry of a map that the SQL function valid rejects.
func checkEntries[V any](c *call, field, valid string, entries map[string]V, expected string) error {
	if len(entries) == 0 {
		return nil
	}
	bad, err := value[*string](c, field,
		"SELECT min(key) FROM jsonb_each($1) WHERE NOT queengate."+valid+"(jsonb_build_object(key, value))", entries)
	if err != nil || bad == nil {
		return err
	}
	return badField(joinField(field, *bad), "expected %s", expected)
}

var (
	planLimitNames = slices.Sorted(maps.Keys(new(plans.Limits).ByName()))
	planFeatures   = wire.PlanFeatures()
)

// checkLimits checks the names and ranges of limits, and that they do not contradict each other once merged over base.
func checkLimits(c *call, field string, limits, base wire.Limits, names []string) error {
	if limits == nil {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(limits)) {
		if !slices.Contains(names, name) {
			return badField(joinField(field, name), "unknown limit; expected one of %s", strings.Join(names, ", "))
		}
	}
	err := checkEntries(c, field, "valid_limits", limits,
		"null (unlimited) or a number from 0: rates and bursts up to 1e9, other limits whole and up to 1e15, max_delay_ms up to 25000")
	if err != nil {
		return err
	}
	_, err = c.db.Exec(c.ctx,
		"SELECT queengate.check_plan(jsonb_populate_record(NULL::queengate.plans, coalesce($1::jsonb, '{}') || $2::jsonb))", base, limits)
	if err == nil {
		return warnOfUnusedBursts(c, field, limits, base)
	}
	if pe, ok := errors.AsType[*pgconn.PgError](err); ok {
		field = joinField(field, blame(pe.Message, limits))
	}
	return refusal(field, err)
}

// blame picks the limit at fault from a message of check_plan, which begins with a limit's name and may mention another.
// It prefers one that the request set.
func blame(message string, given wire.Limits) string {
	words := strings.Fields(message)
	return words[max(0, slices.IndexFunc(words, func(word string) bool { return given[word] != nil }))]
}

// namedLimits returns the short names of the limits, as in modes and refusals.
func namedLimits() (names []string) {
	for _, d := range plans.Definitions() {
		if d.Name != "" {
			names = append(names, d.Name)
		}
	}
	return names
}

func checkModes(c *call, field string, modes wire.Modes) error {
	return checkEntries(c, field, "valid_modes", modes, "enforce, shadow or off, for one of "+strings.Join(namedLimits(), ", "))
}

func checkPlan(c *call, in wire.PlanPatch, old wire.Plan) error {
	if _, err := patchedPrice(c, in, old.Price); err != nil {
		return err
	}
	if err := checkLimits(c, "limits", in.Limits, old.Limits, planLimitNames); err != nil {
		return err
	}
	if err := checkModes(c, "modes", in.Modes); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(in.Features)) {
		// SQL accepts other names. A plan that already has one must stay editable.
		if _, stored := old.Features[name]; !stored && !slices.Contains(planFeatures, wire.Feature(name)) {
			return badField(joinField("features", name), "unknown feature; expected one of %v", planFeatures)
		}
	}
	return nil
}

// checkOverrides checks a cluster's overrides against its plan.
func checkOverrides(c *call, field string, overrides wire.Limits) error {
	plan, err := one[wire.Plan](c, "plan", selectPlans+" WHERE code = (queengate.cluster($1)).plan_code", c.cluster)
	if err != nil {
		return err
	}
	return checkOverridesOf(c, field, overrides, plan)
}

// checkOverridesOf lets an operator throttle a cluster below the plan's batch or payload size without restating that size.
// Larger requests then get 413.
func checkOverridesOf(c *call, field string, overrides wire.Limits, plan wire.Plan) error {
	plan.Limits = maps.Clone(plan.Limits)
	delete(plan.Limits, "max_batch_items")
	delete(plan.Limits, "max_payload_bytes")
	return checkLimits(c, field, overrides, plan.Limits, planLimitNames)
}
