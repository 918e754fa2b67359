package wl

import (
	"context"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
)

// jobs is W12: two groups run the jobs of an unordered queue, with more workers than partitions. Half of the workers take
// one job at a time. The others take several, and let one claim try both partitions.
func jobs() Workload {
	w := Workload{Name: "W12", Queues: []hist.Queue{{
		Name: "w12", Workload: "W12", Partitions: partitions(2), LeaseMs: 2000, DedupMs: 3_600_000, RetryLimit: 1000,
		Unordered: true, MaxBatch: 6, Groups: []hist.Group{{Name: "g1", Drains: true}, {Name: "g2", Drains: true}},
	}}}
	w.Threads = append(w.Threads, w.feed)
	for _, group := range w.Queues[0].Groups {
		for _, batch := range []int{1, 1, 4, 8} {
			w.Threads = append(w.Threads, func(ctx context.Context, a *Actor) { w.runJobs(ctx, a, group.Name, batch) })
		}
	}
	return w
}

// runJobs is a worker of W12.
func (w *Workload) runJobs(ctx context.Context, a *Actor, group string, batch int) {
	q := &w.Queues[0]
	var got hist.PopAnswer // kept between rounds if the ack brought the next batch
	a.consume(ctx, q.Lease(), func(draining bool) bool {
		args := hist.PopArgs{Queue: q.Name, Group: group, Batch: batch, Partitions: min(batch, 2), Wait: true, TimeoutMs: wait(draining, 400), Subscription: "all"}
		if len(got.Messages) == 0 {
			var kind hist.Kind
			if got, kind = a.Pop(ctx, a.anyone(), args); kind != hist.OK {
				got = hist.PopAnswer{}
				return a.pause(ctx, 200*time.Millisecond) // a failed poll does not show that the queue is empty
			}
			if len(got.Messages) == 0 {
				return false
			}
		}
		items := acks(got.LeaseID, "", got.Messages...)
		if a.stage.Loading() {
			items = a.handleJobs(ctx, q, group, items)
		}
		got = hist.PopAnswer{}
		switch {
		case len(items) == 0:
		case a.chance(nextPercent):
			got = a.ackAndPop(ctx, a.anyone(), args, items...)
		default:
			a.Ack(ctx, a.anyone(), group, items...)
		}
		return true
	})
}

// handleJobs acts as an unreliable handler. It takes completions for a whole batch, and returns the acks to send.
func (a *Actor) handleJobs(ctx context.Context, q *hist.Queue, group string, items []hist.AckItem) []hist.AckItem {
	some := items[:1+a.dice.IntN(len(items))]
	switch fate := a.dice.IntN(100); {
	case fate < 5: // a crash
		return nil
	case fate < 7: // a late ack, just before or after the expiry
		a.pause(ctx, q.Lease()*5/4)
	case fate < 10: // only the extension keeps the lease this long
		a.rest(ctx, q.Lease()/4)
		a.Extend(ctx, a.anyone(), items[0].LeaseID, 2*int(q.LeaseMs/1000))
		a.rest(ctx, q.Lease()*5/4)
	case fate < 25: // a failure, after the earlier jobs of the batch succeeded
		last := &some[len(some)-1]
		last.Status, last.DelayMs = one(a, []string{"failed", "failed", "retry"}), one(a, []int64{0, 100, 1500})
		if a.chance(50) { // otherwise the later jobs are completed in the same call
			return some
		}
	case fate < 30: // a crash in the middle of the batch
		return some
	case fate < 40: // the batch is acked in two calls
		if len(some) < len(items) {
			a.Ack(ctx, a.anyone(), group, some...)
			return items[len(some):]
		}
	}
	return items
}
