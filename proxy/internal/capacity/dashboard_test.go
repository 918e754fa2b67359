package capacity

import (
	"testing"
	"time"

	"github.com/google/uuid"
)

func TestDashboardBudgetLimitsUsersAndTheCluster(t *testing.T) {
	t.Parallel()
	var b DashboardBudget
	start := time.Now()
	for i, step := range []struct {
		user          byte
		second, reads int
	}{{1, 0, 100}, {2, 0, 100}, {3, 0, 50}, {1, 1, 20}, {3, 1, 30}, {4, 60, 100}} {
		reads := 0
		for range 300 {
			if b.Take(uuid.UUID{step.user}, start.Add(time.Duration(step.second)*time.Second)) == nil {
				reads++
			}
		}
		if reads != step.reads {
			t.Errorf("step %d: %d reads passed, want %d", i, reads, step.reads)
		}
	}
	if len(b.users) != 1 {
		t.Errorf("%d users are tracked, want only the active one", len(b.users))
	}
}
