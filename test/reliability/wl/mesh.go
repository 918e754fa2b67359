package wl

import (
	"context"
	"sync"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
)

// disableFeed makes the change feed report no writes. Brokers still poll it, so they consider the database available.
// Dropping the function first fails if it has been renamed.
const disableFeed = `DO $$ BEGIN
	DROP FUNCTION queen.written_since(timestamptz);
	CREATE FUNCTION queen.written_since(timestamptz) RETURNS TABLE (id bigint, queue_id bigint, last_offset bigint)
	LANGUAGE sql STABLE AS 'SELECT 0::bigint, 0::bigint, 0::bigint WHERE false';
END $$`

const (
	meshTimeoutMs = 20_000
	// timeToPark lets a pop reach its broker before the push. A pop that arrives later causes no false failure.
	timeToPark = 100 * time.Millisecond
)

// meshWake is W11b: with the change feed off, only the mesh can wake a pop that waits on another broker. It runs after the
// other workloads, which need the feed, and so also shows that the mesh has recovered from the run's faults.
func meshWake() Workload {
	w := Workload{Name: "W11b", Queues: []hist.Queue{{
		Name: "w11b", Workload: "W11b", Partitions: partitions(1), LeaseMs: 5000, RetryLimit: 1000,
		Groups: []hist.Group{{Name: "w", AutoAck: true}}, // brokers probe leased partitions, which would also wake the pop
	}}}
	w.afterDrain = w.wakeEveryPair
	return w
}

// wakeEveryPair wakes a pop of the queue and one of its partition, from each broker to each other. It stops at the first failure.
func (w *Workload) wakeEveryPair(ctx context.Context, a *Actor) {
	if err := a.stage.Fleet.Do(ctx, disableFeed); err != nil {
		a.remark("cannot turn the change feed off, so V2 is not tested: %v", err)
		return
	}
	q, consumer := &w.Queues[0], a.stage.actor(w.Name, a.thread+1)
	wakes := func(from, to Node, partition string) bool {
		var push sync.WaitGroup
		defer push.Wait()
		push.Go(func() {
			if a.rest(ctx, timeToPark) {
				a.Push(ctx, from, a.item(q.Name, q.Partitions[0]))
			}
		})
		got, _ := consumer.Pop(ctx, to, hist.PopArgs{
			Queue: q.Name, Partition: partition, Group: "w", Batch: 1, AutoAck: true, Wait: true, TimeoutMs: meshTimeoutMs, Subscription: "all",
		})
		return len(got.Messages) > 0
	}
	for _, partition := range []string{"", q.Partitions[0]} {
		for _, to := range a.stage.Brokers {
			for _, from := range a.stage.Brokers {
				if from.Name != to.Name && !wakes(from, to, partition) {
					return
				}
			}
		}
	}
}
