package main

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestDrawnDemandStaysWithinThePlansAndAddsUp(t *testing.T) {
	t.Parallel()
	for _, n := range []int{100, 5000} {
		for seed := range uint64(5) {
			all := drawDemand(seed, n, fleetRate)
			total := float64(n) / idlePollTimeout.Seconds()
			for _, c := range all {
				if c.pushes < oncePerMinute || c.pushes > c.plan.maxPushes() {
					t.Fatalf("seed %d: %v pushes a second on %s", seed, c.pushes, c.plan.code)
				}
				total += requestsPerPush * c.pushes
			}
			if math.Abs(total-fleetRate) > 1 {
				t.Errorf("seed %d: %d clusters send %.0f requests a second", seed, n, total)
			}
		}
	}
	first := drawDemand(1, 100, fleetRate)
	if !slices.Equal(first, drawDemand(1, 100, fleetRate)) || slices.Equal(first, drawDemand(2, 100, fleetRate)) {
		t.Error("the seed does not determine the demand")
	}
}

func TestAFleetCaseFailsWithoutRedis(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		counters fleetCounters
		want     string
	}{
		{fleetCounters{local: 1000, scripts: 10}, "Redis took no part"}, // the scripts are heartbeats
		{fleetCounters{leased: 1000}, "Redis took no part"},
		{fleetCounters{leased: 900, local: 100, scripts: 10}, "degraded"},
		{fleetCounters{leased: 990, local: 10, scripts: 10}, ""},
	} {
		r := fleetResult{fleetCounters: x.counters, clusters: 100, took: time.Second}
		err := r.check(fleetCase{})
		if (err == nil) != (x.want == "") || err != nil && !strings.Contains(err.Error(), x.want) {
			t.Errorf("%+v: got %v, want %q", x.counters, err, x.want)
		}
	}
}
