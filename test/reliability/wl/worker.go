package wl

import (
	"context"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
)

// workerGroup consumes every sourceQueue.
const workerGroup = "workers"

func sinkQueue(workload, name string) hist.Queue {
	return hist.Queue{Name: name, Workload: workload, Partitions: partitions(2), LeaseMs: 2000, RetryLimit: 1000}
}

func sourceQueue(workload, name string) hist.Queue {
	q := sinkQueue(workload, name)
	q.DedupMs, q.Groups = 3_600_000, []hist.Group{{Name: workerGroup, Drains: true}}
	return q
}

// trickle pushes about five messages a second to the workload's first queue.
func (w *Workload) trickle(ctx context.Context, a *Actor) {
	q := &w.Queues[0]
	a.produce(ctx, 200*time.Millisecond, func() { a.Push(ctx, a.anyone(), a.item(q.Name, one(a, q.Partitions))) })
}

// process passes batches of a sourceQueue, each from one partition, to handle until the queue is drained.
func (a *Actor) process(ctx context.Context, q *hist.Queue, batch int, handle func(hist.PopAnswer)) {
	a.consume(ctx, q.Lease(), func(bool) bool {
		got, kind := a.Pop(ctx, a.anyone(), hist.PopArgs{
			Queue: q.Name, Group: workerGroup, Batch: batch, Partitions: 1, Wait: true, TimeoutMs: 1000, Subscription: "all",
		})
		if kind != hist.OK {
			return a.pause(ctx, 200*time.Millisecond) // a failed poll does not show that the queue is empty
		}
		if len(got.Messages) > 0 {
			handle(got)
		}
		return len(got.Messages) > 0
	})
}

// forward returns a transaction that acknowledges a batch and pushes one output per message.
func (a *Actor) forward(got hist.PopAnswer, group string, out *hist.Queue) hist.TransactionArgs {
	t := hist.TransactionArgs{Leases: []string{got.LeaseID}}
	for _, x := range acks(got.LeaseID, "", got.Messages...) {
		t.Acks = append(t.Acks, hist.TransactionAck{AckItem: x, Group: group})
		t.Pushes = append(t.Pushes, a.item(out.Name, one(a, out.Partitions)))
	}
	return t
}

// sometimesStall occasionally sleeps until another worker has taken over the lease.
func (a *Actor) sometimesStall(ctx context.Context, q *hist.Queue) {
	if a.stage.Loading() && a.chance(8) {
		a.rest(ctx, 2*q.Lease())
	}
}
