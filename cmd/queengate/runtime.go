package main

import (
	"os"
	"runtime"
	"runtime/debug"

	"github.com/queengate/queengate/plans"
)

// heapGrowth is how far the heap may grow between collections, in percent. What lives long here is small beside what a
// second of requests throws away, so the default of 100 would collect many times a second.
const heapGrowth = 400

func growHeap() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(heapGrowth)
	}
}

// A gateway's cache of clusters and keys does live long. Beyond manyClusters, the heap's growth falls in proportion, down to
// minHeapGrowth, so that the garbage allowed for the cache stays at about 60 MiB.
const (
	manyClusters  = 6_000
	minHeapGrowth = 25
	// loadHeapGrowth applies while the cache is empty or has expired, because the next load can have any size.
	loadHeapGrowth = 75
)

// limitHeapGrowth keeps GOGC in step with the size of the cache. Call it before the cache is loaded.
func limitHeapGrowth(cache *plans.Cache) {
	if os.Getenv("GOGC") != "" {
		return
	}
	current := loadHeapGrowth
	debug.SetGCPercent(current)
	cache.OnChange(func(_, next *plans.Snapshot) {
		if growth := heapGrowthFor(len(next.Clusters())); growth != current { // setting it stops the world
			current = growth
			debug.SetGCPercent(growth)
		}
	})
}

func heapGrowthFor(clusters int) int {
	if clusters == 0 {
		return loadHeapGrowth
	}
	return max(minHeapGrowth, heapGrowth*manyClusters/max(clusters, manyClusters))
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
