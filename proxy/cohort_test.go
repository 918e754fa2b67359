package proxy

import (
	"testing"
	"time"
)

// waitsOf passes n requests through c, and returns how many of them waited. During each wait, others join.
func waitsOf(c *cohort, n int, others int64, waited time.Duration) (waits int) {
	for range n {
		position, ok := c.arrive()
		if !ok {
			continue
		}
		waits++
		c.arrivals.Add(others)
		c.review(position, waited)
	}
	return waits
}

func TestRequestsWaitForACohortOnlyWhileThatPays(t *testing.T) {
	t.Parallel()
	const requests = 6500
	for name, tc := range map[string]struct {
		others      int64
		waited      time.Duration
		least, most int
	}{
		"a busy gateway":           {30, time.Millisecond, requests, requests},
		"1,000 busy connections":   {900, 40 * time.Millisecond, requests, requests},
		"an idle gateway":          {0, time.Microsecond, 1, requests / 50},
		"a flood of handshakes":    {3, 20 * time.Millisecond, 1, requests / 50},
		"a clock that stood still": {0, 0, 1, requests / 50},
	} {
		var c cohort
		if waits := waitsOf(&c, requests, tc.others, tc.waited); waits < tc.least || waits > tc.most {
			t.Errorf("%s: %d of %d requests waited, want %d to %d", name, waits, requests, tc.least, tc.most)
		}
	}
}

func TestACohortSurvivesAFewMissesAndResumesAfterAPause(t *testing.T) {
	t.Parallel()
	var c cohort
	for range 10 {
		waitsOf(&c, cohortMisses-1, 0, time.Microsecond)
		if waitsOf(&c, 1, 30, time.Millisecond) != 1 {
			t.Fatal("misses that were not in a row paused the cohort")
		}
	}
	waitsOf(&c, 1000, 0, time.Microsecond)
	if waits := waitsOf(&c, 1000, 30, time.Millisecond); waits < 1000-cohortPause {
		t.Errorf("only %d of 1000 requests waited after an idle time", waits)
	}
}
