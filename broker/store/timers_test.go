package store

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

func init() {
	readers = append(readers, "CountDelayedJobs", "CountTimers", "DelayedJobs", "JobWaits", "DueTimers", "ListTimers", "NextTimers", "Timer")
	writers["ApplyTimers"] = func(h *hunter) error {
		var calls []*TimerCall
		for _, p := range h.partitions() {
			call := scheduleCall(p, 0, h.name(), h.group())
			call.Writes[0].Op.Cancel = h.IntN(3) == 0
			call.Writes[1].Op.Push = h.IntN(2) == 0
			calls = append(calls, call)
		}
		return only(h.db.ApplyTimers(h.ctx, calls))
	}
	writers["FireTimers"] = func(h *hunter) error {
		return only(h.db.FireTimers(h.ctx, h.dueTimers(10, 1<<20), h.IntN(2) == 0))
	}
}

// scheduleCall schedules a timer with a payload of two bytes for each key.
func scheduleCall(p Partition, delay time.Duration, keys ...string) *TimerCall {
	call := &TimerCall{Tenant: p.Tenant}
	for _, key := range keys {
		op := &wire.TimerOp{Key: key, Delay: delay, PushItem: wire.PushItem{Queue: p.Queue, TransactionID: []byte(key), Payload: []byte("{}")}}
		call.Writes = append(call.Writes, TimerWrite{Op: op, Partition: p, MessageID: uuid.New(), Content: op.Payload})
	}
	return call
}

func (w *world) timerPartition(tenant uuid.UUID, name string) Partition {
	w.t.Helper()
	ps, err := w.store.Provision(w.ctx, tenant, []Pair{{"timed", name}}, Caps{})
	if err != nil {
		w.t.Fatal(err)
	}
	return ps[0]
}

func (w *world) applyTimers(calls ...*TimerCall) []TimerOutcome {
	w.t.Helper()
	outcomes, err := w.store.ApplyTimers(w.ctx, calls)
	if err != nil {
		w.t.Fatal(err)
	}
	return outcomes
}

func (w *world) dueTimers(limit, maxBytes int) (batches []*TimerBatch) {
	shards, _, err := w.store.NextTimers(w.ctx, nil, time.Second)
	if len(shards) > 0 {
		batches, err = w.store.DueTimers(w.ctx, shards, nil, limit, maxBytes)
	}
	if err != nil {
		w.t.Error(err)
	}
	return batches
}

// wantTimers checks the pending timers, their counter and the tenant's retained bytes.
func (w *world) wantTimers(pending, retained int64) {
	w.t.Helper()
	var rows, counted int64
	w.scan("SELECT (SELECT count(*) FROM queen.timers), sum(timers) FROM queen.timer_counts", nil, &rows, &counted)
	usage, err := w.store.Usage(w.ctx, []uuid.UUID{w.tenant})
	if err != nil || rows != pending || counted != pending || usage[0].RetainedBytes != retained {
		w.t.Errorf("%d timers, %d counted, usage %+v, %v; want %d timers and %d bytes", rows, counted, usage, err, pending, retained)
	}
}

func TestTimerChangedAfterReadingDoesNotFire(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	calls := map[string]*TimerCall{}
	for _, name := range []string{"cancelled", "replaced", "kept"} {
		calls[name] = scheduleCall(w.timerPartition(w.tenant, name), 0, name)
		w.applyTimers(calls[name])
	}
	due := w.dueTimers(10, 1<<20)
	calls["cancelled"].Writes[0].Op.Cancel = true
	w.applyTimers(calls["cancelled"], scheduleCall(w.timerPartition(w.tenant, "replaced"), 0, "replaced"))
	for _, kept := range []PushStatus{PushStored, PushMissing} {
		v, err := w.store.FireTimers(w.ctx, due, false)
		if err != nil || v[0].Status != PushMissing || v[1].Status != PushMissing || v[2].Status != kept {
			t.Fatalf("%+v, %v", v, err)
		}
		w.wantTimers(1, 4)
	}
}

func TestTimerLimitRefusesOnlyGrowth(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p := w.timerPartition(w.tenant, "p")
	calls := []*TimerCall{scheduleCall(p, 0, "a"), scheduleCall(p, 0, "b", "c"), scheduleCall(p, 0, "d"), scheduleCall(p, 0, "a")}
	for _, c := range calls {
		c.MaxTimers = new(int64(2))
	}
	for i, outcome := range w.applyTimers(calls...) {
		if (outcome.Err != nil) != (i == 1) {
			t.Errorf("call %d: %v", i, outcome.Err)
		}
	}
	w.wantTimers(2, 4)
}

func TestTimersOutliveCleanupButNotTheirQueue(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	call := scheduleCall(w.timerPartition(w.tenant, "p"), time.Hour, "k")
	w.applyTimers(call)
	w.timerPartition(w.tenant, "idle")
	w.exec("UPDATE queen.log_partitions SET created_at = created_at - interval '1 day'")
	if n, err := w.store.ReclaimPartitions(w.ctx, w.task(TaskPartitions), time.Hour, 10); n == 0 || err != nil {
		t.Fatal(n, err)
	}
	w.wantTimers(1, 2)
	if _, _, err := w.store.DeleteQueue(w.ctx, w.tenant, "timed"); err != nil {
		t.Fatal(err)
	}
	if err := w.applyTimers(call)[0].Err; !errors.Is(err, ErrTimerPartitionChanged) {
		t.Errorf("schedule into a deleted partition: %v", err)
	}
	w.wantTimers(0, 0)
}

func TestTenantsShareABatchOfDueTimers(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for _, tenant := range []uuid.UUID{{1}, {2}} {
		w.applyTimers(scheduleCall(w.timerPartition(tenant, "p"), 0, "d", "c", "b", "a"))
	}
	for _, batches := range [][]*TimerBatch{w.dueTimers(4, 1<<20), w.dueTimers(100, 12)} {
		var got []string
		for _, b := range batches {
			for _, f := range b.Frames {
				got = append(got, f.TransactionID)
			}
		}
		if fmt.Sprint(got) != "[d c d c]" {
			t.Errorf("got %v, want the first two of each tenant", got)
		}
	}
}
