package memory

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
)

// minGrowth is the garbage, in bytes, that pays for the fixed cost of a collection.
const minGrowth = 40 << 20

// MaxGrowth is the highest GOGC. A small heap needs it, or it would be collected many times a second.
const MaxGrowth = 400

// Growth is a GOGC that applies only to memory with pointers. A broker's heap is mostly cached payloads and hashes, which
// the collector does not scan. A plain GOGC would multiply them too, and save little CPU time for that memory.
type Growth int

// Run sets GOGC after each collection, until ctx ends.
func (g Growth) Run(ctx context.Context) error {
	defer debug.SetGCPercent(debug.SetGCPercent(MaxGrowth))
	s := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/gc/scan/stack:bytes"},
		{Name: "/gc/scan/globals:bytes"},
		{Name: "/gc/scan/total:bytes"},
	}
	afterEachCollection(ctx, func() {
		metrics.Read(s)
		debug.SetGCPercent(g.percent(s[0].Value.Uint64()+s[1].Value.Uint64()+s[2].Value.Uint64(), s[3].Value.Uint64()))
	})
	return nil
}

// percent returns the GOGC for live bytes, of which the collector scans some.
func (g Growth) percent(live, scanned uint64) int {
	garbage := max(minGrowth, scanned*uint64(g)/100, live/4)
	return min(MaxGrowth, int(100*garbage/max(live, 1)))
}
