package memory

import (
	"context"
	"runtime"
	"runtime/debug"
	"testing"
	"time"
)

// Not parallel: the limit belongs to the process.
func TestTheLimitFollowsLiveDataUpToGOMEMLIMIT(t *testing.T) {
	const target, ceiling = 64 << 20, 200 << 20
	defer debug.FreeOSMemory()
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(ceiling))
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- Limit(target + programBytes).Run(ctx) }()
	for _, tt := range []struct{ live, low, high int64 }{
		{0, target, target},
		{100 << 20, 100<<20 + minHeadroom, ceiling - 1},
		{ceiling, ceiling, ceiling},
		{0, target, target},
	} {
		live := make([]byte, tt.live)
		for began, limit := time.Now(), int64(0); limit < tt.low || limit > tt.high; limit = debug.SetMemoryLimit(-1) {
			if time.Since(began) > time.Minute {
				t.Fatalf("the limit is %d, want %+v", limit, tt)
			}
			runtime.GC()
		}
		runtime.KeepAlive(live)
	}
	stop()
	if err := <-done; err != nil || debug.SetMemoryLimit(-1) != ceiling {
		t.Errorf("after Run: limit %d, %v", debug.SetMemoryLimit(-1), err)
	}
}
