package wl

import (
	"context"
	"fmt"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
)

// countingPipeline is W5b: a pipeline whose transactions also count their outputs with incr, and schedule or cancel a timer.
func countingPipeline() Workload {
	in, out, fired := sourceQueue("W5b", "w5b-in"), sinkQueue("W5b", "w5b-out"), sinkQueue("W5b", "w5b-timers")
	keys := newKeyspace(hist.OutputsNamespace)
	w := keys.workload("W5b", 1, 500*time.Millisecond, func(ctx context.Context, a *Actor, _ int) {
		a.kv(ctx, a.anyone(), keys.op("get", one(a, in.Partitions)))
	})
	worker := func(ctx context.Context, a *Actor) {
		scheduled := "" // the timer of the worker's previous transaction
		a.process(ctx, &in, 3, func(got hist.PopAnswer) {
			timer := a.schedule(&fired, fmt.Sprint("t", a.unique()))
			if scheduled != "" && a.chance(40) {
				timer = hist.TimerOp{Op: "cancel", Queue: fired.Name, Key: scheduled}
			}
			t := a.forward(got, workerGroup, &out)
			t.KV, t.Timer = []hist.KVOp{keys.incr(got.Messages[0].Partition, int64(len(t.Pushes)))}, &timer
			a.sometimesStall(ctx, &in)
			scheduled = ""
			if _, kind := a.Transact(ctx, a.anyone(), t); kind == hist.OK && timer.Op == "schedule" {
				scheduled = timer.Key
			}
		})
	}
	w.Queues = []hist.Queue{in, out, fired}
	w.Threads = append(w.Threads, w.trickle, worker, worker, worker)
	return w
}
