//go:build system

package demand

import (
	"testing"
	"time"

	"github.com/queengate/queengate/plans"
)

func TestASuggestionAdmitsTheSameWorkload(t *testing.T) {
	shared, end := newWorld(t), start.Add(time.Minute)
	for _, name := range []string{plans.LimitMessages, plans.LimitRequests} {
		d, _ := plans.Define(name)
		for _, l := range []workload{{0, 0}, {1, 0}, {2, 0}, {1, 10}, {2, 10}} {
			for _, current := range []float64{10, 25} {
				w, limits := shared.newCluster(t), values{d.Column: current}
				l.run(w, limits)
				w.flush(end)
				s := w.history(lastHour(w.cluster(limits), name), end).Suggested
				if s == nil {
					t.Fatalf("%s of %v, %+v: no suggestion", name, current, l)
				}
				repeat := new(world) // it records nothing
				if refused := l.run(repeat, values{d.Column: s.Rate, d.Burst: *s.Burst}); refused > 0 {
					t.Errorf("%s of %v, %+v: the suggested %v refuses %d", name, current, l, s.Rate, refused)
				}
				if l.run(repeat, values{d.Column: s.Rate / 2}) == 0 {
					t.Errorf("%s of %v, %+v: half of the suggested %v suffices", name, current, l, s.Rate)
				}
			}
		}
	}
}
