package lanes

import (
	"testing"
	"time"
)

func TestJobLanesFollowTheDatabase(t *testing.T) {
	t.Parallel()
	var g JobGovernor
	now := time.Now()
	for _, phase := range []struct {
		name     string
		took     time.Duration
		gain     float64
		min, max float64 // share of the time with lanes
	}{
		{"fast statements", 5 * time.Millisecond, 8, 0, 0},
		{"slow statements", 50 * time.Millisecond, 8, 0.95, 1},
		{"statements longer than a window", 400 * time.Millisecond, 8, 0.9, 1},
		{"a small gain", 50 * time.Millisecond, 1.3, 0, 0.03},
		{"idle cores again", 50 * time.Millisecond, 2, 0.95, 1},
		{"fast statements again", 5 * time.Millisecond, 8, 0, 0.01},
	} {
		var enabled time.Duration
		for end := now.Add(time.Hour); now.Before(end); {
			s := JobStatement{Took: phase.took, Calls: 100, SeveralQueues: true, InLane: g.Enabled()}
			if s.InLane {
				s.Calls, enabled = int(100*phase.gain), enabled+s.Took
			}
			now = now.Add(s.Took)
			g.Done(now, s)
		}
		if share := enabled.Hours(); share < phase.min || share > phase.max {
			t.Errorf("%s: lanes were on for %.3f of the time, want %v to %v", phase.name, share, phase.min, phase.max)
		}
	}
}
