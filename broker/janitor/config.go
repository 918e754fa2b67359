package janitor

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/queengate/queengate/broker/store"
)

// Config configures a janitor. A zero field takes the default in its comment.
type Config struct {
	Interval       time.Duration // 5 s between turns; at least 200 ms
	BatchSize      int           // 1,000 log rows removed per partition and step
	Parallelism    int           // 1 concurrent step; at most 16
	CleanupDays    int           // 30 days until an empty, unused partition is deleted
	KeepPartitions bool          // never delete partitions
	HistoryKeep    time.Duration // 90 days for history

	// CatchUpParallelism is the number of concurrent steps up to which retention raises Parallelism while it is behind. A broker
	// derives it from its pool.
	CatchUpParallelism int
}

// Bounds of Config's fields.
const (
	MinInterval    = 200 * time.Millisecond
	MaxInterval    = time.Hour
	MaxBatchSize   = 10_000
	MaxParallelism = 16
	MaxDays        = 3650
)

func (c Config) withDefaults() Config {
	c.Interval = cmp.Or(c.Interval, 5*time.Second)
	c.BatchSize = cmp.Or(c.BatchSize, 1000)
	c.Parallelism = cmp.Or(c.Parallelism, 1)
	c.CleanupDays = cmp.Or(c.CleanupDays, 30)
	c.HistoryKeep = cmp.Or(c.HistoryKeep, 90*24*time.Hour)
	return c
}

// Validate reports all invalid fields, joined.
func (c Config) Validate() error {
	c = c.withDefaults()
	var errs []error
	if c.Interval < MinInterval || c.Interval > MaxInterval {
		errs = append(errs, fmt.Errorf("janitor.interval = %v: want %v..%v", c.Interval, MinInterval, MaxInterval))
	}
	if c.HistoryKeep < foldAfter {
		errs = append(errs, fmt.Errorf("janitor.history_keep = %v: want at least %v", c.HistoryKeep, foldAfter))
	}
	for _, f := range []struct {
		name     string
		n, limit int
	}{
		{"batch_size", c.BatchSize, MaxBatchSize},
		{"parallelism", c.Parallelism, MaxParallelism},
		{"cleanup_days", c.CleanupDays, MaxDays},
	} {
		if f.n < 1 || f.n > f.limit {
			errs = append(errs, fmt.Errorf("janitor.%s = %d: want 1..%d", f.name, f.n, f.limit))
		}
	}
	return errors.Join(errs...)
}

// tasks lists the janitor's tasks with their periods. Deduplication hashes (the sidecar) are kept for at least 15 minutes,
// so they can be purged a dozen times less often than segments. Unused partitions are kept for days, and each search for them
// reads again those that must stay, such as a Kafka topic's.
func (c Config) tasks() []store.Task {
	tasks := []store.Task{
		{Name: store.TaskRetention, Period: c.Interval},
		{Name: store.TaskSidecar, Period: max(c.Interval, min(12*c.Interval, time.Minute))},
		{Name: store.TaskHistory, Period: time.Hour},
		{Name: store.TaskCursors, Period: c.Interval},
		{Name: store.TaskWrites, Period: max(c.Interval, time.Minute)},
	}
	if !c.KeepPartitions {
		tasks = append(tasks, store.Task{Name: store.TaskPartitions, Period: max(c.Interval, 10*time.Minute)})
	}
	return tasks
}

func (c Config) idle() time.Duration { return time.Duration(c.CleanupDays) * 24 * time.Hour }
