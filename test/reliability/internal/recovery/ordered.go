package recovery

import (
	"context"
	"errors"
	"time"
)

// batchSize is the number of one-second messages in a batch that outlasts every fault.
const batchSize = 100

const batchPartition = "batch"

func orderedQueue(sdk string) string { return sdk + "-ordered" }

// orderedConsumer has a handler for each partition: the long batch, the stream and the delayed lists.
func orderedConsumer(sdk string) object {
	return object{"queue": orderedQueue(sdk), "concurrency": 3, "batch": batchSize}
}

// pushOrdered pushes a list as the guide advises for strict order: without the spool, and again until it is accepted.
func (r *run) pushOrdered(ctx context.Context, sdk, queue, partition string, n int, length time.Duration) {
	j := job{workload: workload{orderedMessages, sdk}, queue: queue, partition: partition, sequence: queue + "/" + partition, length: length}
	ids := r.add(j, n)
	for !r.send(ctx, "/push?spool=false", j, ids) && !r.stopping() && ctx.Err() == nil {
		r.observe("refused ordered pushes")
		sleep(ctx, time.Second)
	}
}

// produceOrdered pushes short lists, one after the other, until the load stops.
func (r *run) produceOrdered(ctx context.Context, sdk string) {
	r.every(2*time.Second, func() { r.pushOrdered(ctx, sdk, orderedQueue(sdk), "stream", 3, 50*time.Millisecond) })
}

// startBatches gives each SDK's ordered consumer a long batch, and then starts a second consumer that could take it over.
func (r *run) startBatches(ctx context.Context) error {
	for sdk := range r.workers {
		r.pushOrdered(ctx, sdk, orderedQueue(sdk), batchPartition, batchSize, time.Second)
	}
	for sdk, w := range r.workers {
		finished := func(j job) bool { return j.client == sdk && j.partition == batchPartition && j.finished }
		if !until(ctx, func() bool { return r.count(finished) > 0 }) {
			return errors.Join(errors.New(sdk+" did not start its ordered batch"), context.Cause(ctx))
		}
		r.consume(w, r.workerURL, orderedConsumer(sdk))
	}
	return nil
}

// startSingleDeliveries gives each SDK a backlog in which every ack leases the next message, and an expired lease makes a dead letter.
// It suits only a fault that loses no response.
func (r *run) startSingleDeliveries(ctx context.Context) error {
	for sdk, w := range r.workers {
		queue := sdk + "-single"
		if err := r.configure(ctx, queue, object{"maxDeliveries": 1}); err != nil {
			return err
		}
		r.pushOrdered(ctx, sdk, queue, defaultPartition, batchSize, time.Second)
		r.consume(w, r.workerURL, object{"queue": queue, "concurrency": 1, "batch": 1})
	}
	return nil
}
