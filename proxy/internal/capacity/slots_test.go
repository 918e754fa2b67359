package capacity

import (
	"testing"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/plans"
)

func TestAClustersWeightIsItsRequestRate(t *testing.T) {
	t.Parallel()
	rated := &plans.Cluster{Limits: plans.Limits{RequestsPerSecond: new(250.0)}}
	for name, c := range map[string]struct {
		cluster *plans.Cluster
		want    fair.Weight
	}{"a rate": {rated, fair.WeightOf(250)}, "no rate": {&plans.Cluster{}, fair.Usual}, "gone": {nil, fair.Usual}} {
		if got := weightOf(c.cluster); got != c.want {
			t.Errorf("%s: weighs %d, want %d", name, got, c.want)
		}
	}
}
