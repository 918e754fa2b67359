package wl

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
)

// timers is W10: clients schedule timers, then replace, cancel and peek at them, often just as they fall due.
func timers() Workload {
	w := Workload{Name: "W10", Queues: []hist.Queue{sourceQueue("W10", "w10")}}
	q := &w.Queues[0]
	q.DedupMs = 0 // deduplication would hide a timer that fires twice
	for range 4 {
		w.Threads = append(w.Threads, func(ctx context.Context, a *Actor) {
			a.produce(ctx, 200*time.Millisecond, func() { a.exerciseTimer(ctx, q) })
		})
	}
	w.Threads = append(w.Threads, func(ctx context.Context, a *Actor) {
		a.process(ctx, q, 20, func(got hist.PopAnswer) {
			a.Ack(ctx, a.anyone(), workerGroup, acks(got.LeaseID, "", got.Messages...)...)
		})
	})
	return w
}

// exerciseTimer schedules a new timer and follows up with at most three operations.
func (a *Actor) exerciseTimer(ctx context.Context, q *hist.Queue) {
	key := fmt.Sprint("t", a.unique())
	op := a.schedule(q, key)
	for left := a.dice.IntN(4); a.timer(ctx, a.anyone(), op) != hist.Info && left > 0 && a.stage.Loading(); left-- {
		delay := time.Duration(op.DelayMs) * time.Millisecond
		a.rest(ctx, one(a, []time.Duration{delay / 2, delay - 3*time.Millisecond}))
		op = hist.TimerOp{Op: one(a, []string{"schedule", "cancel", "peek"}), Queue: q.Name, Key: key}
		if op.Op == "schedule" {
			op = a.schedule(q, key)
		}
	}
}

// schedule returns an operation that schedules the thread's next message within a second.
func (a *Actor) schedule(q *hist.Queue, key string) hist.TimerOp {
	m := a.item(q.Name, one(a, q.Partitions))
	return hist.TimerOp{
		Op: "schedule", Queue: q.Name, Key: key, Partition: m.Partition, DelayMs: 100 + a.dice.Int64N(900),
		TransactionID: m.TransactionID, Payload: m.Payload,
	}
}

func (c *Client) timer(ctx context.Context, at Node, op hist.TimerOp) hist.Kind {
	method, path, body := http.MethodPost, "/api/v1/timers", encode(map[string][]hist.TimerOp{"operations": {op}})
	if op.Op == "peek" {
		method, path, body = http.MethodGet, path+"/"+op.Queue+"/"+op.Key, nil
	}
	return c.call(ctx, at, hist.Timer, &op, method, path, body, 0, &hist.TimerAnswer{}, nil)
}
