package recovery

import (
	"context"
	"fmt"
	"strconv"
	"time"
)

// pushDelay is longer than the interval between delayed pushes, so some always become due during a fault.
const pushDelay = 5 * time.Second

// startDelayed pushes delayed jobs until the load stops.
func (r *run) startDelayed(ctx context.Context) {
	for sdk := range r.drivers {
		r.every(4*time.Second, func() {
			single := job{workload: workload{delayedJobs, sdk}, queue: sdk, partition: defaultPartition, due: time.Now().Add(pushDelay)}
			r.load.Go(func() { r.pushDelayed(ctx, single, 1, "delayMs", pushDelay.Milliseconds()) })

			list, at := single, single.due.UTC().Format(time.RFC3339Nano)
			list.queue, list.partition, list.sequence = orderedQueue(sdk), "delayed", sdk+" list for "+at
			r.load.Go(func() { r.pushDelayed(ctx, list, 5, "runAt", at) })
		})
	}
}

// pushDelayed sends n jobs in one request, with a field that says when they are due. It retries once, because a repeat must be safe.
func (r *run) pushDelayed(ctx context.Context, j job, n int, field string, when any) {
	ids := r.add(j, n)
	var operations []object
	for _, id := range ids {
		operations = append(operations, object{
			"op": "push", "queue": j.queue, "partition": j.partition, "txn": strconv.Itoa(id), "payload": fmt.Appendf(nil, `{"id":%d}`, id), field: when,
		})
	}
	for range 2 {
		err := r.call(ctx, "/timers", object{"operations": operations}, new(any))
		if err == nil { // a request stores all its operations or none
			for _, id := range ids {
				r.accept(id)
			}
			return
		}
		r.observe("refused delayed pushes")
		r.log.Print(err)
		sleep(ctx, time.Second)
	}
}
