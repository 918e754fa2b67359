package lanes

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestForPool(t *testing.T) {
	t.Parallel()
	for size, want := range map[int]int{4: 1, 15: 1, 16: 2, 32: 4, 1000: 16} {
		if got := ForPool(size); got != want {
			t.Errorf("%d connections give %d lanes, want %d", size, got, want)
		}
	}
}

func TestALaneNeedsWaitingPartitionsAndAFreeSlot(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		lanes, inFlight, waiting int
		want                     bool
	}{
		{4, 1, MinPartitions, true},
		{4, 3, 1000, true},
		{4, 1, MinPartitions - 1, false},
		{4, 4, 1000, false},
		{4, 0, 1000, false}, // the first statement needs no lane
		{1, 1, 1000, false},
	} {
		if g := NewGovernor(c.lanes); g.MayOpen(c.inFlight, c.waiting) != c.want {
			t.Errorf("%+v: got the opposite", c)
		}
	}
}

// simulation keeps a governor busy. Its rates vary by a tenth from one window to the next.
type simulation struct {
	Governor
	now  time.Time
	rand *rand.Rand
}

// run returns the share of windows that had lanes, when they multiply the rate by gain.
func (s *simulation) run(windows int, gain float64) float64 {
	withLanes := 0
	for range windows {
		calls := 1000 * (0.9 + 0.2*s.rand.Float64())
		if s.MayOpen(1, 1000) {
			withLanes++
			calls *= gain
		}
		s.now = s.now.Add(window)
		s.Done(s.now, int(calls))
	}
	return float64(withLanes) / float64(windows)
}

func newSimulation() *simulation {
	g := NewGovernor(4)
	return &simulation{g, g.began, rand.New(rand.NewPCG(1, 2))}
}

func TestLanesAreUsedOnlyWhileTheyRaiseTheRate(t *testing.T) {
	t.Parallel()
	s := newSimulation()
	for _, gain := range []float64{0.85, 3, 0.85, 1.5} {
		s.run(trialAfter+1, gain) // until the next trial
		if share := s.run(1000, gain); gain > 1 && share < 0.95 || gain < 1 && share > 0.05 {
			t.Errorf("with a gain of %v, lanes were open %.0f %% of the time", gain, 100*share)
		}
	}
}

func TestAWrongChoiceIsCorrectedSoon(t *testing.T) {
	t.Parallel()
	s := newSimulation()
	s.run(recheckAfter, 0.5) // slow only because connections are still opening
	if share := s.run(trialAfter, 3); share < 0.8 {
		t.Errorf("lanes were open %.0f %% of the time", 100*share)
	}
}

func TestATrialWithoutLoadChangesNothing(t *testing.T) {
	t.Parallel()
	s := newSimulation()
	s.run(recheckAfter, 0.5)
	s.Done(s.now.Add(window), 1_000_000)
	if !s.MayOpen(1, 1000) {
		t.Error("lanes were disabled by a window in which none was wanted")
	}
}
