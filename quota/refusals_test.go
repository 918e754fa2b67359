package quota

import (
	"testing"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func TestRefusalsAreCountedAcrossTheFleet(t *testing.T) {
	t.Parallel()
	a, b, _ := pairOfLimiters(t)
	c := clusterWith(limits(messageRate(1, 10)))
	for _, d := range plans.Definitions() {
		a.CountRefusal(c, &wire.Error{Limit: &wire.Limit{Name: d.Name}}, start)
	}
	a.fleet().flushRefusals()
	heard(a)
	counts := map[string]int64{}
	for _, s := range b.Status(t.Context(), c, start).Limits {
		counts[s.Name] = s.Refused.Count
	}
	for _, d := range plans.Definitions() {
		if d.Name != "" && counts[d.Name] != 1 {
			t.Errorf("%s: got %d refusals, want 1", d.Name, counts[d.Name])
		}
	}
}
