package memory

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"
)

// Not parallel: GOGC belongs to the process.
func TestOnlyMemoryWithPointersMultipliesTheHeap(t *testing.T) {
	defer debug.FreeOSMemory()
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- Growth(400).Run(ctx) }()
	await := func(live any, low, high uint64) {
		s := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		for began, percent := time.Now(), uint64(0); percent < low || percent > high; percent = s[0].Value.Uint64() {
			if time.Since(began) > time.Minute {
				t.Fatalf("GOGC is %d with %T, want %d to %d", percent, live, low, high)
			}
			runtime.GC()
			metrics.Read(s)
		}
		runtime.KeepAlive(live)
	}
	await(make([]byte, 2*minGrowth), 40, 50)
	await(make([]*byte, minGrowth/8), 300, 400)
	await(nil, 400, 400)
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestALowGrowthStillAllowsASmallHeapItsGarbage(t *testing.T) {
	t.Parallel()
	for live, want := range map[uint64]int{minGrowth / 10: MaxGrowth, minGrowth: 100, 2 * minGrowth: 50, 100 * minGrowth: 25} {
		if got := Growth(25).percent(live, live); got != want {
			t.Errorf("GOGC is %d for %d live bytes, want %d", got, live, want)
		}
	}
}
