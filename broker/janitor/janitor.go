// Package janitor runs a cell's background maintenance. It applies retention, purges deduplication hashes (the sidecar),
// deletes unused partitions, old history and the change feed's write log, and creates the pending cursors of groups on large
// queues. docs/design/storage.md explains what may be deleted, and why deletion blocks no request.
//
// Every broker runs a janitor, but only one at a time runs a given task. It holds a lease with a fencing token
// (store.TaskLease) that every write checks in its own transaction, so a janitor that lost its lease cannot write. A turn is
// one pass over the due tasks; with none due, it is one statement that flushes nothing.
//
// Tasks run in small steps that commit separately, so after a crash the next turn finishes the work.
//
// Applications should not use this package; it is part of the broker.
package janitor

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/wait"
)

// Store is the janitor's view of the database. *store.Store implements it and documents the methods.
type Store interface {
	ClaimTasks(ctx context.Context, holder string, lease time.Duration, tasks []store.Task, idle time.Duration) ([]store.TaskLease, error)
	RenewTask(ctx context.Context, l store.TaskLease, lease time.Duration) error
	ReleaseTask(ctx context.Context, l store.TaskLease, took time.Duration, stats map[string]int64, failure error) error
	RetentionFirm(ctx context.Context, limit int) ([]int64, error)
	RetentionSoft(ctx context.Context, after store.SoftPosition, limit int) ([]int64, store.SoftPosition, error)
	SidecarDue(ctx context.Context, limit int) ([]int64, error)
	Trim(ctx context.Context, l store.TaskLease, partitions []int64, batch int, wait bool) (store.Trimmed, error)
	SweepTrimmed(ctx context.Context, l store.TaskLease, limit int) (rows int64, err error)
	ReclaimPartitions(ctx context.Context, l store.TaskLease, idle time.Duration, limit int) (deleted int64, err error)
	SweepDropped(ctx context.Context) (removed int64, err error)
	FoldRetentionHistory(ctx context.Context, l store.TaskLease, fold, keep time.Duration, limit int) (rows int64, err error)
	SeedRegistered(ctx context.Context, l store.TaskLease, limit int) (partitions int64, err error)
	PurgeWrites(ctx context.Context, l store.TaskLease, limit int) (rows int64, err error)
}

// Hooks are optional callbacks of the broker.
type Hooks struct {
	// Freed is called after retention has freed storage.
	Freed func()
	// Each purge deletes a bounded number of expired rows and returns the count. About once an hour, one janitor of the cell
	// calls each until it returns 0.
	Purges []func(ctx context.Context) (rows int64, err error)
}

const (
	// lease is how long a task stays blocked after its broker dies.
	lease = 30 * time.Second
	// budget limits one run, so that other tasks get their turn. Remaining work is due again at once. A paced run gets
	// wait.MaxPaceDelay more.
	budget = 10 * time.Second
	// pacedCatchUp is how long a task that is behind still pauses between steps. After a backup or an outage, requests have
	// a backlog too, and theirs is more urgent. A task that stays behind for longer needs its full speed.
	pacedCatchUp = 5 * time.Minute
	// widenAfter is how long retention must stay behind for each connection that it adds.
	widenAfter = 30 * time.Second
	// sessionWait bounds how long a step waits for a free session.
	sessionWait = 5 * time.Second
	// releaseTimeout bounds the release of a lease, which also happens during shutdown.
	releaseTimeout = time.Second
)

// Janitor runs the maintenance tasks. New does no I/O.
type Janitor struct {
	log    *slog.Logger
	db     Store
	cfg    Config
	hooks  Hooks
	holder string

	busy         busyPartitions
	softPosition store.SoftPosition // of the retention task, which never runs concurrently

	skippedLogs, skippedSidecars skipList

	mu      sync.Mutex // guards below
	stats   Stats
	failing map[string]bool // tasks whose last run failed
}

// New returns a janitor. cfg must have passed Validate.
func New(log *slog.Logger, db Store, cfg Config, hooks Hooks) *Janitor {
	if hooks.Freed == nil {
		hooks.Freed = func() {}
	}
	return &Janitor{
		log: log, db: db, cfg: cfg.withDefaults(), hooks: hooks, holder: uuid.NewString(),
		stats: Stats{Runs: map[string]uint64{}}, failing: map[string]bool{},
	}
}

// Run takes a turn every interval until ctx ends. A running task then stops after its current step.
func (j *Janitor) Run(ctx context.Context) error {
	var resume time.Time
	for range wait.Every(ctx, j.cfg.Interval) {
		began := time.Now()
		if began.Before(resume) {
			continue
		}
		behind, err := j.turn(ctx, true)
		switch {
		case err != nil && ctx.Err() == nil:
			j.count(func(s *Stats) { s.Errors++ })
			j.log.Debug("the janitor cannot claim its tasks; will retry", "err", err)
		case !behind:
			resume = began.Add(j.spacing(time.Since(began)))
		}
	}
	return nil
}

// spacing is the least time from the start of a turn to the next. A turn costs about the same per partition whether it removes one
// segment or many, so a janitor that keeps up works a fiftieth of the time, skipping up to twelve turns. A paced turn
// works for only half of its duration, hence the factor of 25.
func (j *Janitor) spacing(took time.Duration) time.Duration {
	return min(25*took, 12*j.cfg.Interval, time.Minute)
}

// Turn claims the due tasks and runs them sequentially, because some need the same rows. It returns only the claim's error.
// The result of each task goes to the log, Stats and the task's row.
func (j *Janitor) Turn(ctx context.Context) error {
	_, err := j.turn(ctx, false)
	return err
}

// turn also reports whether a task ran out of its budget with work left. A paced turn pauses after each step; see pacedCatchUp.
func (j *Janitor) turn(ctx context.Context, paced bool) (behind bool, err error) {
	renewed := time.Now()
	held, err := j.claim(ctx)
	for i, l := range held {
		if time.Since(renewed) >= lease/3 {
			renewed = time.Now()
			j.renewAll(ctx, held[i:])
		}
		behind = j.run(ctx, l, renewed, paced) || behind
	}
	return behind, err
}

// renewAll extends the leases of tasks that have waited for earlier runs of their turn.
func (j *Janitor) renewAll(ctx context.Context, held []store.TaskLease) {
	ctx, cancel := context.WithTimeout(ctx, sessionWait)
	defer cancel()
	for _, l := range held {
		_ = j.db.RenewTask(ctx, l, lease) // the run's first write reports a lost lease
	}
}

func (j *Janitor) claim(ctx context.Context) ([]store.TaskLease, error) {
	ctx, cancel := context.WithTimeout(ctx, sessionWait)
	defer cancel()
	return j.db.ClaimTasks(ctx, j.holder, lease, j.cfg.tasks(), j.cfg.idle())
}

// run runs one task and releases its lease. It reports whether the budget cut the run short. A slow but complete run does
// not count: while an old snapshot makes every run slow, the janitor would never pause.
func (j *Janitor) run(ctx context.Context, l store.TaskLease, renewed time.Time, paced bool) (cutShort bool) {
	begin := time.Now()
	r := &run{Janitor: j, TaskLease: l, deadline: begin.Add(budget), renewed: renewed, counts: map[string]int64{}}
	if paced && l.Behind < pacedCatchUp {
		r.pacer, r.deadline = wait.NewPacer(), r.deadline.Add(wait.MaxPaceDelay)
	}
	err := ctx.Err()
	switch {
	case err != nil:
	case l.Task == store.TaskRetention:
		err = r.retention(ctx)
	case l.Task == store.TaskSidecar:
		err = r.sidecar(ctx)
	case l.Task == store.TaskPartitions:
		err = r.partitions(ctx)
	case l.Task == store.TaskHistory:
		err = r.history(ctx)
	case l.Task == store.TaskWrites:
		err = r.writes(ctx)
	case l.Task == store.TaskCursors:
		err = r.cursors(ctx)
	}
	if r.cutShort {
		r.addCount("cutShort", 1) // makes the task due again at once
	}
	took := time.Since(begin)
	lost := errors.Is(err, store.ErrFenced)
	if !lost {
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()
		if e := j.db.ReleaseTask(end, l, took, r.counts, err); e != nil && err == nil {
			err = e // the lease expires by itself
		}
	}
	j.recordRun(ctx, l.Task, took, err, lost)
	return r.cutShort
}

// recordRun counts a run, and logs the first of a task's consecutive failures.
func (j *Janitor) recordRun(ctx context.Context, task string, took time.Duration, err error, lost bool) {
	failed := err != nil && !lost && ctx.Err() == nil
	j.mu.Lock()
	firstFailure := failed && !j.failing[task]
	j.failing[task] = failed
	j.stats.Runs[task]++
	j.stats.Busy += took
	if failed {
		j.stats.Errors++
	}
	if lost {
		j.stats.Fenced++
	}
	j.mu.Unlock()
	switch {
	case firstFailure:
		j.log.Warn("upkeep fails", "task", task, "err", err)
	case lost:
		j.log.Info("another broker has taken over the janitor task", "task", task)
	}
}

func (j *Janitor) count(f func(*Stats)) {
	j.mu.Lock()
	defer j.mu.Unlock()
	f(&j.stats)
}

// run is one run of a task.
type run struct {
	*Janitor
	store.TaskLease
	pacer    wait.Pacer
	deadline time.Time // for starting another round
	renewed  time.Time
	cutShort bool // the deadline ended the run

	mu     sync.Mutex // guards counts, because steps run concurrently
	counts map[string]int64

	quiet     atomic.Bool    // the latest step found quiet partitions; see perQuietStep
	untouched map[int64]bool // partitions of a full work list that have neither moved nor been busy
	warn      sync.Once      // of invalid rows
}

// more reports whether the run may start another round, and renews its lease.
func (r *run) more(ctx context.Context) (bool, error) {
	if err := ctx.Err(); err != nil {
		return false, err
	}
	if time.Now().After(r.deadline) {
		r.cutShort = true
		return false, nil
	}
	err := r.renew(ctx)
	return err == nil, err
}

// renew extends the run's lease once a third of it has passed.
func (r *run) renew(ctx context.Context) error {
	if time.Since(r.renewed) < lease/3 {
		return nil
	}
	r.renewed = time.Now()
	return r.step(ctx, func(ctx context.Context) error { return r.db.RenewTask(ctx, r.TaskLease, lease) })
}

// step runs one statement.
func (r *run) step(ctx context.Context, f func(context.Context) error) error {
	return r.pacer.Step(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, sessionWait)
		defer cancel()
		return f(ctx)
	})
}

// addCount adds to one of the counts that are saved in the task's row.
func (r *run) addCount(what string, n int64) {
	if n != 0 {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.counts[what] += n
	}
}

// drain repeats a bounded deletion until nothing is left or the run is over.
func (r *run) drain(ctx context.Context, what string, f func(context.Context) (int64, error)) error {
	for {
		var n int64
		err := r.step(ctx, func(ctx context.Context) (err error) {
			n, err = f(ctx)
			return err
		})
		r.addCount(what, n)
		if err != nil || n == 0 {
			return err
		}
		if more, err := r.more(ctx); !more {
			return err
		}
	}
}

// purge is a bounded deletion, with the name under which its rows are counted.
type purge struct {
	what string
	step func(context.Context) (int64, error)
}

// drainEach gives each purge an equal share of the run's time, so that one that is behind or fails does not stop the others.
// It returns the first error.
func (r *run) drainEach(ctx context.Context, purges ...purge) (first error) {
	share := time.Until(r.deadline) / time.Duration(len(purges))
	for _, p := range purges {
		if err := cmp.Or(ctx.Err(), r.renew(ctx)); err != nil {
			return err
		}
		r.deadline = time.Now().Add(share)
		err := r.drain(ctx, p.what, p.step)
		if errors.Is(err, store.ErrFenced) {
			return err
		}
		first = cmp.Or(first, err)
	}
	return first
}
