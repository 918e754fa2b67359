package janitor

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/pg"
)

const (
	// perStep is the number of partitions in one step. Their rows stay locked until it commits, well under a millisecond
	// each.
	perStep = 16
	// perQuietStep applies while partitions lose at most quietRows each. Few pushes meet their locks, and a small step would cost
	// more than its work.
	perQuietStep, quietRows = 128, 2
	// maxPage bounds a work list.
	maxPage = 5000
	// maxSkips is how often a locked partition is skipped before a step waits for its lock. Pushes use the same rule.
	maxSkips = 3

	reclaimStep = 100
	foldStep    = 5000
	foldAfter   = 24 * time.Hour
	writesStep  = 5000
	cursorsStep = 5000 // about 0.2 s, during which the tenant's row is locked
)

func (c Config) page() int { return min(maxPage, 5*c.BatchSize*c.Parallelism) }

// parallelism returns the number of concurrent steps.
func (r *run) parallelism() int {
	return max(r.cfg.Parallelism, min(r.cfg.Parallelism+int(r.Behind/widenAfter), r.cfg.CatchUpParallelism, MaxParallelism))
}

func (r *run) stepSize() int {
	if r.quiet.Load() {
		return perQuietStep
	}
	return perStep
}

// retention removes expired segments: first those that expire unconditionally (firm), then those that every group has
// completed (soft). A run makes at most one pass over the latter.
func (r *run) retention(ctx context.Context) error {
	// Delete rows that an interrupted run left behind.
	if err := r.sweep(ctx); err != nil {
		return err
	}
	if more, err := r.more(ctx); !more {
		return err
	}
	if err := r.trimListed(ctx, r.db.RetentionFirm); err != nil {
		return err
	}
	if err := r.renew(ctx); err != nil || r.cutShort {
		return err
	}
	for {
		var ids []int64
		err := r.step(ctx, func(ctx context.Context) (err error) {
			ids, r.softPosition, err = r.db.RetentionSoft(ctx, r.softPosition, r.cfg.page())
			return err
		})
		if err != nil {
			return err
		}
		complete := r.softPosition == store.SoftPosition{}
		if moved, err := r.trimFully(ctx, ids); err != nil || complete || !moved {
			return err
		}
		if more, err := r.more(ctx); !more {
			return err
		}
	}
}

// sidecar removes expired deduplication hashes.
func (r *run) sidecar(ctx context.Context) error { return r.trimListed(ctx, r.db.SidecarDue) }

// trimListed trims the pages of a work list until one is short, or nothing on it moves. Waiting for an empty list would
// chase the messages that expire meanwhile, one update each.
func (r *run) trimListed(ctx context.Context, list func(context.Context, int) ([]int64, error)) error {
	for {
		var ids []int64
		limit := r.cfg.page() + r.skipped().expire()
		err := r.step(ctx, func(ctx context.Context) (err error) {
			ids, err = list(ctx, limit)
			return err
		})
		if err != nil {
			return err
		}
		if len(ids) < limit {
			_, err := r.trimFully(ctx, ids)
			return err
		}
		if progress, err := r.trimPage(ctx, ids); err != nil || !progress {
			return err
		}
		if more, err := r.more(ctx); !more {
			return err
		}
	}
}

// trimPage trims a full work list, and skips from then on the partitions that are listed as due but have nothing to remove.
// It reports whether the next list will differ.
func (r *run) trimPage(ctx context.Context, ids []int64) (progress bool, err error) {
	ids = r.skipped().removeFrom(ids)
	ids = ids[:min(len(ids), r.cfg.page())]
	r.untouched = make(map[int64]bool, len(ids))
	for _, id := range ids {
		r.untouched[id] = true
	}
	if progress, err = r.trimFully(ctx, ids); err == nil {
		for id := range r.untouched {
			progress = r.skipped().add(id) || progress
		}
	}
	return progress, err
}

func (r *run) skipped() *skipList {
	if r.Task == store.TaskSidecar {
		return &r.skippedSidecars
	}
	return &r.skippedLogs
}

// skipInvalid leaves out a partition whose rows make its step fail.
func (r *run) skipInvalid(id int64, err error) {
	r.skipped().add(id)
	r.addCount("invalid", 1)
	r.warn.Do(func() {
		r.count(func(s *Stats) { s.Errors++ })
		r.log.Warn("cannot trim a partition because of invalid rows; will retry", "task", r.Task, "partition", id, "err", err)
	})
}

// trimFully trims the partitions and sweeps, and repeats that for the unfinished and locked ones while any of them moves.
// Locked partitions alone do not mark a run as cut short, because the next run would repeat the pass for all partitions.
func (r *run) trimFully(ctx context.Context, ids []int64) (moved bool, err error) {
	for ids = r.skipped().removeFrom(ids); len(ids) > 0; {
		t, err := r.trim(ctx, ids)
		if err != nil || len(t.Moved) == 0 {
			return moved, err
		}
		moved, ids = true, slices.Concat(t.More, t.Busy)
		if err := r.sweep(ctx); err != nil {
			return moved, err
		}
		if len(t.More) > 0 {
			if more, err := r.more(ctx); !more {
				return moved, err
			}
		}
	}
	return moved, nil
}

// trim runs one step per partition, concurrently. Its result has the steps' lists of partitions, without their counts.
// It keeps the order of the work list, which is by queue, because a step writes a row of history for each of its queues.
func (r *run) trim(ctx context.Context, ids []int64) (all store.Trimmed, err error) {
	var mu sync.Mutex // guards all
	steps, ctx := errgroup.WithContext(ctx)
	steps.SetLimit(r.parallelism())
	take := func(ids []int64, wait bool) {
		try := func(ids []int64) error {
			if err := ctx.Err(); err != nil {
				return err
			}
			var t store.Trimmed
			err := r.step(ctx, func(ctx context.Context) (err error) {
				t, err = r.db.Trim(ctx, r.TaskLease, ids, r.cfg.BatchSize, wait)
				return err
			})
			if err != nil {
				return err
			}
			r.trimmed(&t)
			mu.Lock()
			defer mu.Unlock()
			all.More = append(all.More, t.More...)
			all.Moved = append(all.Moved, t.Moved...)
			all.Busy = append(all.Busy, t.Busy...)
			return nil
		}
		steps.Go(func() error { return pg.Isolate(ids, try, r.skipInvalid) })
	}
	starved := r.busy.starved(ids)
	ids = slices.DeleteFunc(ids, func(id int64) bool { return slices.Contains(starved, id) })
	for share := 1 + (len(ids)-1)/r.parallelism(); len(ids) > 0; {
		n := min(r.stepSize(), share, len(ids))
		// Under a long snapshot, one work list can outlast the lease. The step reports a lease that is already lost.
		_ = r.renew(ctx)
		take(ids[:n:n], false)
		ids = ids[n:]
	}
	for _, id := range starved {
		take([]int64{id}, true)
	}
	err = steps.Wait()
	r.busy.record(all.Moved, all.Busy)
	for _, id := range slices.Concat(all.Moved, all.Busy) {
		delete(r.untouched, id)
	}
	return all, err
}

// trimmed counts a step.
func (r *run) trimmed(t *store.Trimmed) {
	r.quiet.Store(len(t.Busy) == 0 && max(t.Segments, t.Txns) <= quietRows*int64(len(t.Moved)))
	r.count(func(s *Stats) {
		s.ByAge += uint64(t.ByAge)
		s.ByCompletion += uint64(t.ByCompletion)
		s.ByWait += uint64(t.ByWait)
		s.Segments += uint64(t.Segments)
		s.Txns += uint64(t.Txns)
		s.Bytes += uint64(t.RawBytes)
		s.Skipped += uint64(len(t.Busy))
	})
	r.addCount("messages", t.Messages())
	r.addCount("segments", t.Segments)
	r.addCount("sidecarRows", t.Txns)
	r.addCount("bytes", t.RawBytes)
	r.addCount("busy", int64(len(t.Busy)))
	if t.RawBytes != 0 {
		r.hooks.Freed()
	}
}

// sweep deletes the rows below the watermarks that trim has moved.
func (r *run) sweep(ctx context.Context) error {
	sweeps, ctx := errgroup.WithContext(ctx)
	for range r.parallelism() {
		sweeps.Go(func() error {
			for {
				if err := ctx.Err(); err != nil {
					return err
				}
				var n int64
				err := r.step(ctx, func(ctx context.Context) (err error) {
					n, err = r.db.SweepTrimmed(ctx, r.TaskLease, r.cfg.BatchSize)
					return err
				})
				r.count(func(s *Stats) { s.Rows += uint64(n) })
				r.addCount("rows", n)
				if err != nil || n == 0 || time.Now().After(r.deadline) {
					return err
				}
			}
		})
	}
	return sweeps.Wait()
}

// partitions deletes unused partitions, and the remaining rows of deleted ones.
func (r *run) partitions(ctx context.Context) error {
	reclaim := func(ctx context.Context) (int64, error) {
		n, err := r.db.ReclaimPartitions(ctx, r.TaskLease, r.cfg.idle(), reclaimStep)
		r.count(func(s *Stats) { s.Partitions += uint64(n) })
		return n, err
	}
	return r.drainEach(ctx, purge{"partitions", reclaim}, purge{"rows", r.db.SweepDropped})
}

// history aggregates and expires the retention history, and runs the broker's purges.
func (r *run) history(ctx context.Context) error {
	purges := []purge{{"retentionHistory", func(ctx context.Context) (int64, error) {
		return r.db.FoldRetentionHistory(ctx, r.TaskLease, foldAfter, r.cfg.HistoryKeep, foldStep)
	}}}
	for _, step := range r.hooks.Purges {
		purges = append(purges, purge{"purged", step})
	}
	return r.drainEach(ctx, purges...)
}

// writes purges the change feed's write log. It stops after a partial step: on a busy cell more rows expire during every
// step, so no step would find nothing.
func (r *run) writes(ctx context.Context) error {
	done := false
	return r.drain(ctx, "writes", func(ctx context.Context) (n int64, err error) {
		if !done {
			n, err = r.db.PurgeWrites(ctx, r.TaskLease, writesStep)
			done = err == nil && n < writesStep
		}
		return n, err
	})
}

// cursors creates the cursors that were deferred when a group registered on a large queue.
func (r *run) cursors(ctx context.Context) error {
	return r.drain(ctx, "partitions", func(ctx context.Context) (int64, error) {
		return r.db.SeedRegistered(ctx, r.TaskLease, cursorsStep)
	})
}

// busyPartitions counts how often each partition was skipped because it was locked.
type busyPartitions struct {
	mu    sync.Mutex // guards skips: two tasks may trim at once
	skips map[int64]int
}

// maxBusy bounds the map. A forgotten partition is only skipped a few more times.
const maxBusy = 10_000

// starved returns the partitions that were skipped so often that the next step must wait for them.
func (b *busyPartitions) starved(ids []int64) (starved []int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, id := range ids {
		if b.skips[id] >= maxSkips {
			starved = append(starved, id)
		}
	}
	return starved
}

func (b *busyPartitions) record(moved, held []int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, id := range moved {
		delete(b.skips, id)
	}
	if len(b.skips)+len(held) > maxBusy || b.skips == nil {
		b.skips = map[int64]int{}
	}
	for _, id := range held {
		b.skips[id]++
	}
}
