package timers

import (
	"context"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
)

// lockWait is a statement that waits for the locked partitions of one tenant and fires their timers. It runs beside the firing
// loop, so that other tenants' timers do not wait with it.
type lockWait struct {
	batches   []*store.TimerBatch
	conflicts map[int64]int // as in firer, for every partition that the loop leaves out until the statement has ended

	done     chan struct{}
	verdicts []store.PushVerdict // final once done is closed, like err
	err      error
}

// startWaits starts a lockWait for each tenant of the busy batches. If a tenant has one already, its batches are read again
// after that.
func (f *firer) startWaits(ctx context.Context, busy []*store.TimerBatch) {
	started := map[uuid.UUID]*lockWait{}
	for _, b := range busy {
		tenant := b.Partition.Tenant
		w := f.waits[tenant]
		if w == nil {
			w = &lockWait{conflicts: map[int64]int{}, done: make(chan struct{})}
			f.waits[tenant], started[tenant] = w, w
		}
		w.conflicts[b.Partition.ID] = f.conflicts[b.Partition.ID]
		if started[tenant] != nil {
			w.batches = append(w.batches, b)
		}
	}
	for tenant, w := range started {
		go func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), httpapi.DBTimeout)
			defer cancel()
			if !f.deps.Waits.Do(tenant, retryInterval, func() { w.verdicts, w.err = f.deps.DB.FireTimers(ctx, w.batches, true) }) {
				w.verdicts = slices.Repeat([]store.PushVerdict{{Status: store.PushBusy}}, len(w.batches))
			}
			close(w.done)
			f.Wake()
		}()
	}
}

// collectWaits applies the results of the waits that have ended, and returns the partitions of the others.
func (f *firer) collectWaits() (waiting []int64) {
	for tenant, w := range f.waits {
		select {
		case <-w.done:
			delete(f.waits, tenant)
			f.finishWait(w)
		default:
			waiting = slices.AppendSeq(waiting, maps.Keys(w.conflicts))
		}
	}
	return waiting
}

func (f *firer) finishWait(w *lockWait) {
	maps.Copy(f.conflicts, w.conflicts)
	if w.err != nil {
		for _, b := range w.batches {
			f.postpone(b, w.err.Error())
		}
		return
	}
	for _, b := range f.record(w.batches, w.verdicts) {
		f.postpone(b, "the partition is locked")
	}
}
