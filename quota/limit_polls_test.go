package quota

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func TestSlotsKnowTheEarliestDeadline(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var s slots
		var parked []*Admission
		for range rapid.IntRange(1, 100).Draw(t, "steps") {
			if len(parked) == 0 || rapid.IntRange(0, 2).Draw(t, "op") > 0 {
				a := &Admission{deadline: rapid.Int64Range(0, 50).Draw(t, "deadline")}
				s.add(a.deadline)
				parked = append(parked, a)
			} else {
				i := rapid.IntRange(0, len(parked)-1).Draw(t, "who")
				a := parked[i]
				parked = slices.Delete(parked, i, i+1)
				s.remove(a.deadline)
			}
			if len(s) != len(parked) {
				t.Fatalf("%d slots, want %d", len(s), len(parked))
			}
			if !slices.IsSorted(s) {
				t.Fatalf("the deadlines are out of order: %v", s)
			}
			got, ok := s.earliest()
			if ok != (len(parked) > 0) {
				t.Fatalf("earliest says %v of %d", ok, len(parked))
			}
			if !ok {
				continue
			}
			want := slices.MinFunc(parked, func(a, b *Admission) int { return int(a.deadline - b.deadline) })
			if got != want.deadline {
				t.Fatalf("earliest %d, want %d", got, want.deadline)
			}
		}
	})
}

func TestASlotIsFreedOnce(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c, deadline := clusterWith(func(l *plans.Limits) { l.MaxParkedPops = new(int64(1)) }), start.Add(time.Minute)
		ended := admit(t, g, c, waitingPop(deadline), start)
		g.Settle(ended, Outcome{}, start)
		admit(t, g, c, waitingPop(deadline), start)
		g.Refund(ended, start)
		_ = refused(t, g, c, waitingPop(deadline), start, wire.RateLimited, plans.LimitParked)
	})
}
