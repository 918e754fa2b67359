package janitor

import (
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// skipTime is how long a task leaves out a partition that it cannot trim.
	skipTime = 10 * time.Minute
	// maxSkipped bounds the memory of a skipList, and the work lists that reach past its partitions.
	maxSkipped = 100_000
)

// skipList holds the partitions that a task cannot trim because their rows are invalid. They stay due, and would otherwise
// fill every work list.
type skipList struct {
	mu    sync.Mutex
	until map[int64]time.Time
}

// add reports false if the list is full.
func (s *skipList) add(id int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.until == nil {
		s.until = map[int64]time.Time{}
	}
	if len(s.until) >= maxSkipped {
		return false
	}
	s.until[id] = time.Now().Add(skipTime)
	return true
}

// expire forgets the partitions whose time is up, and returns how many are left.
func (s *skipList) expire() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(s.until, func(_ int64, until time.Time) bool { return now.After(until) })
	return len(s.until)
}

// removeFrom returns ids without the skipped partitions, reusing the slice.
func (s *skipList) removeFrom(ids []int64) []int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(ids, func(id int64) bool { return !s.until[id].IsZero() })
}
