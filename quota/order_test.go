package quota

import (
	"slices"
	"testing"
)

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

// Waitlist entries in Redis are indexed by rate, and gateways of two releases read the same stream.
func TestTheWaitlistKeyChangesWithTheRates(t *testing.T) {
	t.Parallel()
	ratesByKey := map[string][]string{
		"w3": {"key_req", "req", "key_msgs", "msgs", "key_bytes", "bytes", "delivery", "kv_reads", "kv_writes"},
		"w2": {"key_req", "req", "key_msgs", "msgs", "delivery", "kv_reads", "kv_writes"},
	}
	got, want := countedNames[:limitRates], ratesByKey[waitlistKey]
	if !slices.Equal(got, want) {
		t.Errorf("the rates are %q, but waitlistKey %q has %q: choose a new key and add it here", got, waitlistKey, want)
	}
}

func TestEachKeyRatePrecedesTheClustersRateOfItsKind(t *testing.T) {
	t.Parallel()
	for _, i := range clusterRates {
		var key string
		if i > 0 && (i - 1).perKey() {
			key = specs[i-1].name
		}
		if key != specs[i].plan.Key {
			t.Errorf("%s follows the key rate %q, want %q", specs[i].name, key, specs[i].plan.Key)
		}
	}
}
