package main

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"

	"github.com/queengate/queengate/cmd/queengate/internal/memory"
)

func growHeap() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(memory.MaxGrowth)
	}
}

// gatewayGrowth is low because a gateway's heap is mostly connections, requests in flight and its cache of clusters. They grow with
// the load, while a request leaves little garbage.
const gatewayGrowth = memory.Growth(25)

// paceGatewayHeap sets GOGC by the live heap until ctx ends. It must start before the cache is loaded, which can have any size.
func paceGatewayHeap(ctx context.Context) {
	if os.Getenv("GOGC") == "" {
		go func() { _ = gatewayGrowth.Run(ctx) }() // it cannot fail
	}
}

// Where there are few CPUs a process that is a gateway and nothing else runs three goroutines of each at once, up to
// gatewayProcessors: half of its time are system calls, and a thread that the system puts aside in one, for another process,
// keeps its goroutines waiting unless there are other threads. On two CPUs that client and upstream share with it, it takes a
// twentieth to a tenth more with six than with two, at the same CPU per request, with a third off the 99th percentile; sixteen
// are too many (compare the bench rows push-gateway and push-narrow). A broker lost by it there.
const (
	processorsPerCPU  = 3
	gatewayProcessors = 8
)

func addProcessors() {
	// Fewer than CPUs means a quota of CPU time: more would use it up in a burst, and then everything stands still.
	if n := runtime.GOMAXPROCS(0); os.Getenv("GOMAXPROCS") == "" && n == runtime.NumCPU() {
		runtime.GOMAXPROCS(max(n, min(processorsPerCPU*n, gatewayProcessors)))
	}
}
