package quota

import "testing"

func TestEveryLimitHasACompleteRow(t *testing.T) {
	t.Parallel()
	var bits uint16
	for i := range limitRefusals {
		spec := &specs[i]
		if i != limitLifecycle && spec.plan.Name == "" {
			t.Errorf("limit %d (%q) is not defined in package plans", i, spec.name)
		}
		if spec.costs == (costSet{}) || spec.rule.check == nil {
			t.Errorf("%s needs costs and a rule", spec.name)
		}
		if i < limitRates && (spec.redisBit == 0 || spec.redisKey == "" || spec.noun == "" || spec.plural == "") {
			t.Errorf("rate %s needs redisBit, redisKey, noun and plural", spec.name)
		}
		if bits&spec.redisBit != 0 {
			t.Errorf("%s reuses Redis bit %d", spec.name, spec.redisBit)
		}
		bits |= spec.redisBit
	}
}
