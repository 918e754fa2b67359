package janitor

import (
	"maps"
	"time"
)

// Stats holds a janitor's counters since New.
type Stats struct {
	Runs   map[string]uint64 // of tasks claimed here, by task
	Errors uint64            // turns and runs that failed
	Fenced uint64            // runs that another janitor took over
	Busy   time.Duration     // time spent in runs

	ByAge, ByCompletion, ByWait uint64 // messages removed, by retention rule

	Segments   uint64 // removed
	Txns       uint64 // deduplication rows removed
	Bytes      uint64 // payload bytes freed
	Rows       uint64 // log rows deleted by sweeps
	Partitions uint64 // deleted as unused
	Skipped    uint64 // partitions skipped because they were locked
}

// Stats returns the counters.
func (j *Janitor) Stats() Stats {
	j.mu.Lock()
	defer j.mu.Unlock()
	s := j.stats
	s.Runs = maps.Clone(s.Runs)
	return s
}
