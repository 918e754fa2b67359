package timers

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/pg"
)

const (
	// pollInterval is the longest sleep, and so the time to take over the timers of a broker that has stopped or hangs.
	pollInterval = 2 * time.Second
	// roundInterval is the least time between the starts of two rounds. Timers that fall due within it share a commit.
	roundInterval = 10 * time.Millisecond
	// standbyInterval applies while other brokers fire all due shards. It delays no timer, because they look for the next after each round.
	standbyInterval = 250 * time.Millisecond
	// retryInterval applies after an error, during a pause and to a postponed partition.
	retryInterval = 500 * time.Millisecond
	// invalidInterval is how long a partition is left out if its rows are invalid, which only an operator can change.
	invalidInterval = time.Minute

	maxRoundTimers = 1000
	maxRoundBytes  = 8 << 20
	// maxConflicts is the number of conflicts in a row after which a partition's first timer is taken to be locked.
	maxConflicts = 20
)

// firer is the state of the firing loop. An int64 key is a partition id.
type firer struct {
	*Service
	skipUntil map[int64]time.Time
	conflicts map[int64]int           // consecutive rounds in which a timer changed between reading and firing
	warned    time.Time               // of invalid rows
	waits     map[uuid.UUID]*lockWait // by tenant
}

// Run fires due timers until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	if s.deps.DB == nil {
		return nil
	}
	f := firer{Service: s, skipUntil: map[int64]time.Time{}, conflicts: map[int64]int{}, waits: map[uuid.UUID]*lockWait{}}
	for failing := false; ctx.Err() == nil; {
		pace := time.After(roundInterval)
		wait, err := f.round(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			s.deps.Log.Warn("cannot fire timers; will retry", "err", err)
		}
		if failing = err != nil; failing {
			wait = retryInterval
		}
		select {
		case <-ctx.Done():
		case <-s.wake:
		case <-time.After(wait):
		}
		<-pace
	}
	for _, w := range f.waits {
		<-w.done
		f.finishWait(w)
	}
	return nil
}

// round fires one batch of due timers, or returns how long to wait for the next.
func (f *firer) round(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, httpapi.DBTimeout)
	defer cancel()
	now, maxWait := time.Now(), pollInterval
	maps.DeleteFunc(f.skipUntil, func(_ int64, until time.Time) bool { return until.Before(now) })
	skip := f.collectWaits()
	skip = slices.AppendSeq(skip, maps.Keys(f.skipUntil))
	if len(skip) > 0 {
		maxWait = retryInterval
	}
	shards, wait, err := f.deps.DB.NextTimers(ctx, skip, maxWait)
	if err != nil || len(shards) == 0 {
		clear(f.conflicts)
		return wait, err
	}
	if f.deps.Paused().TimersFire || f.deps.PushesOpen(now) != nil {
		return retryInterval, nil
	}
	fired, err := f.withFreeShards(ctx, shards, func(ctx context.Context, free []int32) error {
		due, err := f.deps.DB.DueTimers(ctx, free, skip, maxRoundTimers, maxRoundBytes)
		if err != nil {
			return err
		}
		busy, err := f.fire(ctx, f.prepareBatches(due))
		f.startWaits(ctx, busy)
		return err
	})
	if !fired {
		return standbyInterval, err
	}
	return 0, err
}

// prepareBatches returns the batches that can be fired. Each conflict halves a partition's batch, so that a steady flow
// of cancels cannot keep it from firing.
func (f *firer) prepareBatches(due []*store.TimerBatch) (ready []*store.TimerBatch) {
	previous := f.conflicts
	f.conflicts = map[int64]int{}
	for _, b := range due {
		n := previous[b.Partition.ID]
		b.Truncate(max(len(b.Frames)>>n, 1))
		if err := checkBatch(b); err != nil {
			f.skipInvalid(b, err)
		} else if n == maxConflicts {
			f.postpone(b, "a timer is locked")
		} else if err := f.encrypt(b); err != nil {
			f.postpone(b, err.Error())
		} else {
			f.conflicts[b.Partition.ID] = n
			ready = append(ready, b)
		}
	}
	return ready
}

// checkBatch finds the faults that no request can cause, but an export file imported by an earlier release could.
func checkBatch(b *store.TimerBatch) error {
	if b.Partition.QueueID == 0 {
		return errors.New("the partition does not exist")
	}
	if slices.ContainsFunc(b.Frames, func(f segment.Frame) bool { return max(len(f.TransactionID), len(f.ProducerSub)) > segment.MaxText }) {
		return errors.New("a timer's transaction id or producer is too long")
	}
	return nil
}

// encrypt seals the timers that were scheduled before their queue became encrypted.
func (f *firer) encrypt(b *store.TimerBatch) error {
	for i := range b.Frames {
		if !b.Frames[i].Encrypted {
			sealed, err := f.deps.Payloads.Seal(&b.Partition, b.Frames[i:i+1])
			if err != nil {
				return err
			}
			b.Frames[i] = sealed[0]
		}
	}
	return nil
}

// fire commits batches, announces their messages and returns the batches whose partition was locked.
func (f *firer) fire(ctx context.Context, batches []*store.TimerBatch) (busy []*store.TimerBatch, err error) {
	if len(batches) == 0 {
		return nil, nil
	}
	err = pg.Isolate(batches, func(some []*store.TimerBatch) error {
		verdicts, err := f.deps.DB.FireTimers(ctx, some, false)
		if err == nil {
			busy = append(busy, f.record(some, verdicts)...)
		}
		return err
	}, f.skipInvalid)
	return busy, err
}

// record announces the batches that were fired, counts conflicts and returns the batches whose partition was locked.
func (f *firer) record(batches []*store.TimerBatch, verdicts []store.PushVerdict) (busy []*store.TimerBatch) {
	var fired []groupcommit.Committed
	for i, b := range batches {
		switch p, v := &b.Partition, &verdicts[i]; v.Status {
		case store.PushStored:
			delete(f.conflicts, p.ID)
			fired = append(fired, groupcommit.Committed{
				Partition: p.ID, QueueID: p.QueueID, Tenant: p.Tenant, Queue: p.Queue,
				LastOffset: v.LastOffset, Count: len(b.Frames),
			})
			for _, at := range b.DeliverAt {
				f.lateness.Observe(v.CreatedAt.Sub(at).Seconds())
			}
		case store.PushBusy:
			busy = append(busy, b)
		default:
			f.conflicts[p.ID]++
		}
	}
	if len(fired) > 0 {
		f.deps.Fired(fired)
	}
	return busy
}

// postpone leaves a partition out for a while, so that it does not hold up the timers behind it.
func (f *firer) postpone(b *store.TimerBatch, reason string) {
	if len(f.skipUntil) == 0 {
		f.deps.Log.Warn("cannot fire a partition's timers; will retry", "tenant", b.Partition.Tenant, "queue", b.Partition.Queue, "reason", reason)
	}
	f.skipUntil[b.Partition.ID] = time.Now().Add(retryInterval)
	f.postponed.Inc()
}

// skipInvalid postpones a partition whose rows make firing fail. It warns at most once in each interval.
func (f *firer) skipInvalid(b *store.TimerBatch, err error) {
	now := time.Now()
	if now.Sub(f.warned) >= invalidInterval {
		f.warned = now
		f.deps.Log.Warn("cannot fire a partition's timers because of invalid rows; will retry",
			"tenant", b.Partition.Tenant, "queue", b.Partition.Queue, "err", err)
	}
	f.skipUntil[b.Partition.ID] = now.Add(invalidInterval)
	f.postponed.Inc()
}
