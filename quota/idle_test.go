package quota

import (
	"context"
	"errors"
	"testing"

	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// idleSeeder reports that queue q has two idle partitions.
type idleLister struct{ fakeLister }

func (*idleLister) IdlePartitions(context.Context, *plans.Cluster, int64) (map[string]int64, error) {
	return map[string]int64{"q": 2}, nil
}

func TestIdlePartitionsDoNotCountInAFleet(t *testing.T) {
	t.Parallel()
	w, names := newFleetWorld(t, redistest.Options(t), true), new(idleLister)
	names.set(Pair{"q", "1"}, Pair{"q", "2"}, Pair{"q", "3"}, Pair{"full", "1"}, Pair{"full", "2"})
	a, b, c := w.limiter(names), w.limiter(names), clusterWith(counted(2, 2))
	loadAll(t, c, a, b)
	_ = refused(t, a, c, push(1, Pair{"full", "3"}), start, wire.QuotaExceeded, plans.LimitPartitions)
	admit(t, a, c, push(1, Pair{"q", "4"}), start)
	_ = refused(t, b, c, push(1, Pair{"q", "5"}), start, wire.QuotaExceeded, plans.LimitPartitions)
	admit(t, b, c, push(1, Pair{"q", "1"}), start)

	// Redis has the names, but a gateway that cannot learn how many are idle leaves the decision to the broker.
	names.fail(errors.New("no broker"))
	late := w.limiter(names)
	if late.EnsureLoaded(t.Context(), c) == nil {
		t.Fatal("the listing did not fail")
	}
	admit(t, late, c, push(1, Pair{"q", "5"}), start)
}
