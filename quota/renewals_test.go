package quota

import (
	"testing"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func TestWaitingPollIsVisitedOnlyToRenewItsSlot(t *testing.T) {
	t.Parallel()
	a, b, _ := pairOfLimiters(t)
	c := clusterWith(func(l *plans.Limits) { l.MaxParkedPops = new(int64(1)) })
	admit(t, a, c, waitingPop(start.Add(time.Hour)), start)
	f, visits, end := a.fleet(), 0, start.Add(time.Minute)
	for now := start; now.Before(end); now = now.Add(tendEvery) {
		visits += len(f.rounds[a.at(now)/tendEvery.Nanoseconds()])
		f.tend(now)
		heard(a)
	}
	if visits != 4 {
		t.Errorf("got %d visits in 1,200 rounds, want one per renewal", visits)
	}
	_ = refused(t, b, c, waitingPop(start.Add(time.Hour)), end, wire.RateLimited, plans.LimitParked)
}
