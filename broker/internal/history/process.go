package history

import (
	"bytes"
	"math"
	"os"
	"runtime"
	rtm "runtime/metrics"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/queengate/queengate/broker/store"
)

// Totals are what the process has done since its start.
type Totals struct {
	Requests, Messages, DbErrors atomic.Int64
}

// CPUTime returns the processor time the process has used.
func CPUTime() (user, system time.Duration) {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) != nil {
		return 0, 0 // it fails for a bad argument only
	}
	return time.Duration(u.Utime.Nano()), time.Duration(u.Stime.Nano())
}

// ResidentBytes returns the resident set size, or the runtime's total memory where /proc is unavailable.
func ResidentBytes() int64 {
	if raw, err := os.ReadFile("/proc/self/statm"); err == nil {
		if f := bytes.Fields(raw); len(f) > 1 {
			if pages, err := strconv.ParseInt(string(f[1]), 10, 64); err == nil {
				return pages * int64(os.Getpagesize())
			}
		}
	}
	return int64(RuntimeBytes("/memory/classes/total:bytes"))
}

// RuntimeBytes reads a runtime/metrics value, or returns 0 if the name is unknown.
func RuntimeBytes(name string) uint64 {
	s := []rtm.Sample{{Name: name}}
	rtm.Read(s)
	if s[0].Value.Kind() != rtm.KindUint64 {
		return 0
	}
	return s[0].Value.Uint64()
}

// Names of runtime metrics.
const (
	HeapInUse  = "/memory/classes/heap/objects:bytes"
	HeapUnused = "/memory/classes/heap/unused:bytes"
	HeapFree   = "/memory/classes/heap/free:bytes"
	Stacks     = "/memory/classes/heap/stacks:bytes"
	schedWait  = "/sched/latencies:seconds"
)

// SchedCounts returns the cumulative histogram of scheduler latency.
func SchedCounts() *rtm.Float64Histogram {
	s := []rtm.Sample{{Name: schedWait}}
	rtm.Read(s)
	if s[0].Value.Kind() != rtm.KindFloat64Histogram {
		return &rtm.Float64Histogram{}
	}
	return s[0].Value.Float64Histogram()
}

// SchedLag returns the mean and maximum scheduler latency in milliseconds since the counts in before, which may be
// nil. Precision is that of the histogram's buckets.
func SchedLag(h *rtm.Float64Histogram, before []uint64) (mean, most float64) {
	var n uint64
	var sum float64
	for i, count := range h.Counts {
		if i < len(before) {
			count -= before[i]
		}
		if count == 0 {
			continue
		}
		low, high := h.Buckets[i], h.Buckets[i+1]
		if math.IsInf(low, 0) {
			low = 0
		}
		if math.IsInf(high, 0) {
			high = low
		}
		n += count
		sum += float64(count) * (low + high) / 2
		most = high
	}
	if n == 0 {
		return 0, 0
	}
	return sum / float64(n) * 1000, most * 1000
}

// sampler computes process statistics since its previous sample. Recorder.mu guards it.
type sampler struct {
	at                           time.Time
	requests, messages, dbErrors int64
	user, system                 time.Duration
	sched                        []uint64
}

func (s *sampler) sample(h *Recorder, now time.Time) store.Process {
	work := h.deps.Work
	requests, messages, dbErrors := work.Requests.Load(), work.Messages.Load(), work.DbErrors.Load()
	user, system := CPUTime()
	waits := SchedCounts()
	pool := h.deps.DB.Pool()
	p := store.Process{
		Requests: requests - s.requests, Messages: messages - s.messages, DBErrors: dbErrors - s.dbErrors,
		RSSBytes: float64(ResidentBytes()), HeapBytes: float64(RuntimeBytes(HeapInUse)),
		Goroutines: float64(runtime.NumGoroutine()), Parked: float64(h.deps.Park.Waiting()),
		PoolSize: float64(pool.Size), PoolIdle: float64(pool.Idle), PoolActive: float64(pool.Active),
	}
	began := s.at
	if began.IsZero() {
		began = h.Broker.Started
	}
	if d := now.Sub(began); d > 0 {
		p.CPUUserPct = 100 * float64(user-s.user) / float64(d)
		p.CPUSysPct = 100 * float64(system-s.system) / float64(d)
	}
	p.SchedLagMs, p.SchedLagMaxMs = SchedLag(waits, s.sched)
	*s = sampler{now, requests, messages, dbErrors, user, system, append(s.sched[:0], waits.Counts...)}
	return p
}
