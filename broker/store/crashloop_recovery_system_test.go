//go:build system

package store

import (
	"slices"
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestMoreSuspectsRunAsSuspectsComplete(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, create func(int) *crashQueue) {
		for _, c := range []struct {
			jobs, crashes int
			rounds        []int
		}{
			{50, 8, []int{8, 2, 1, 3, 9, 27}},
			{8, 32, []int{1, 3, 4}}, // seven or eight expiries each
		} {
			q := create(0)
			q.add(c.jobs, false)
			q.badDeploy(c.crashes)
			if got := q.completeInRounds(); !slices.Equal(got, c.rounds) {
				t.Errorf("%+v: the rounds had %v jobs", c, got)
			}
		}
	})
}

func TestOnlyPoisonDiesAfterABadDeploy(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(_ *testing.T, create func(int) *crashQueue) {
		for _, crashes := range []int{4, 16} { // after 16, the next expiry of any job alone is decisive
			for newPerTick, poison := range []int{2, 5} {
				q := create(0)
				q.add(6, false)
				q.badDeploy(crashes)
				q.report(q.startAll()[0], wire.AckCompleted)
				q.setLimit(1)
				slices.DeleteFunc(slices.Clone(q.all), func(j *crashJob) bool { return j.done })[poison-1].poison = true
				q.wantOnlyPoisonDies(newPerTick)
			}
		}
	})
}
