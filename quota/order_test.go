package quota

import "testing"

func TestEveryLimitHasACompleteRow(t *testing.T) {
	t.Parallel()
	for i := range limitRefusals {
		spec := &specs[i]
		if i != limitLifecycle && spec.plan.Name == "" {
			t.Errorf("limit %d (%q) is not defined in package plans", i, spec.name)
		}
		if spec.costs == (costSet{}) || spec.rule == nil {
			t.Errorf("%s needs costs and a rule", spec.name)
		}
		if i < limitRates && (rateSpecs[i].redisKey == "" || rateSpecs[i].noun == "" || rateSpecs[i].plural == "") {
			t.Errorf("rate %s needs redisKey, noun and plural", spec.name)
		}
	}
}
