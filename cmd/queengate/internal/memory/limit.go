package memory

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

const (
	// programBytes is allowed for resident memory that the Go runtime does not count, mostly the executable.
	programBytes = 48 << 20
	// minHeadroom is the least garbage allowed between two collections.
	minHeadroom = 16 << 20
)

// Limit is the resident size, in bytes, that the garbage collector keeps the process under. While the data in use does not
// fit, the limit follows just above it: a fixed one would make the collector run continuously. GOMEMLIMIT, if lower, wins.
type Limit int64

// Run applies the limit until ctx ends. It wakes once per collection.
func (l Limit) Run(ctx context.Context) error {
	ceiling := debug.SetMemoryLimit(-1)
	defer debug.SetMemoryLimit(ceiling)
	afterEachCollection(ctx, func() { debug.SetMemoryLimit(min(ceiling, max(int64(l)-programBytes, needed()))) })
	return nil
}

// afterEachCollection calls adjust at once, and then after every garbage collection until ctx ends.
func afterEachCollection(ctx context.Context, adjust func()) {
	for {
		collected := make(chan struct{})
		runtime.AddCleanup(new(*byte), func(c chan struct{}) { close(c) }, collected)
		adjust()
		select {
		case <-ctx.Done():
			return
		case <-collected:
		}
	}
}

// needed returns the lowest runtime limit at which collections stay affordable. Their cost grows with the memory that
// holds pointers, so the headroom does too.
func needed() int64 {
	s := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/gc/scan/total:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(s)
	live, scanned, overhead := s[0].Value.Uint64(), s[1].Value.Uint64(), s[2].Value.Uint64()
	for _, heap := range s[3:] {
		overhead -= heap.Value.Uint64()
	}
	return int64(overhead + live + max(minHeadroom, live/8, scanned))
}
