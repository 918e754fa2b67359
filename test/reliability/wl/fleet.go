package wl

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
)

// steady is producers and consumers that keep their connections to the load balancer and never retry. One queue is busy.
// On the other most polls are parked when a gateway stops, and some are just getting a message.
func steady(name string) Workload {
	w := Workload{Name: name, Balancer: true}
	for _, q := range []struct {
		suffix    string
		consumers int
		every     time.Duration
	}{{"busy", 3, 25 * time.Millisecond}, {"slow", 16, 150 * time.Millisecond}} {
		queue := hist.Queue{
			Name: name + "-" + q.suffix, Workload: name, Partitions: partitions(4), LeaseMs: 30_000, RetryLimit: 1000,
			Groups: []hist.Group{{Name: "g", Drains: true}},
		}
		w.Queues = append(w.Queues, queue)
		w.Threads = append(w.Threads, func(ctx context.Context, a *Actor) {
			at, done := a.anyone().keepAlive()
			defer done()
			a.produce(ctx, q.every, func() { a.Push(ctx, at, a.item(queue.Name, one(a, queue.Partitions))) })
		})
		for range q.consumers {
			w.Threads = append(w.Threads, func(ctx context.Context, a *Actor) { a.ackAll(ctx, queue.Name) })
		}
	}
	return w
}

// ackAll consumes until a poll after the load comes back empty. It waits for no lease to expire, since none may be lost.
func (a *Actor) ackAll(ctx context.Context, queue string) {
	at, done := a.anyone().keepAlive()
	defer done()
	for ctx.Err() == nil {
		draining := !a.stage.Loading()
		got, kind := a.Pop(ctx, at, hist.PopArgs{Queue: queue, Group: "g", Batch: 10, Wait: true, TimeoutMs: wait(draining, 3000), Subscription: "all"})
		switch {
		case len(got.Messages) > 0:
			a.Ack(ctx, at, "g", acks(got.LeaseID, "", got.Messages...)...)
		case draining:
			return
		case kind != hist.OK:
			a.pause(ctx, 100*time.Millisecond)
		}
	}
}

// rolling is G13: steady traffic through rolling restarts.
func rolling() Workload {
	w := steady("G13")
	for range 6 { // their connections are idle nearly all the time, so only the drain delay moves them safely
		w.Threads = append(w.Threads, func(ctx context.Context, a *Actor) {
			at, done := a.anyone().keepAlive()
			defer done()
			q := w.Queues[0]
			a.produce(ctx, time.Second, func() { a.Push(ctx, at, a.item(q.Name, one(a, q.Partitions))) })
		})
	}
	w.Threads = append(w.Threads, func(ctx context.Context, a *Actor) {
		at, done := a.anyone().keepAlive()
		defer done()
		// It waits for more than there will be, so that a stopping gateway has to end it.
		fetch := hist.FetchArgs{Entries: []hist.FetchEntry{{Queue: w.Queues[1].Name, Partition: "p0"}}, MaxWaitMs: 4000, MinBytes: 1 << 19}
		a.produce(ctx, 10*time.Millisecond, func() { a.Fetch(ctx, at, fetch) })
	})
	return w
}

// secondCellClients exceeds the gateway.max_in_flight that G12 is run with.
const secondCellClients = 24

// twoCells is G12: steady traffic on the main cell and calls of the admin API, while the second cell is lost. That cell's
// tenant keeps sending, and its requests are not judged.
func twoCells() Workload {
	w := steady("G12")
	var operatorKey string
	w.SecondCell = true
	w.Prepare = func(_ context.Context, s *Stage) (err error) {
		operatorKey, err = s.Fleet.NewOperatorKey()
		return err
	}
	for range secondCellClients {
		w.Threads = append(w.Threads, func(ctx context.Context, a *Actor) {
			at, r := a.gateway(a.stage.Fleet.Second.Tenant, ""), pushes("q", "", 1, 100)
			a.produce(ctx, 500*time.Millisecond, func() { do(ctx, at, r.method, r.path, r.body, 0) })
		})
	}
	const admin = "/api/admin/v1"
	w.Threads = append(w.Threads, func(ctx context.Context, a *Actor) {
		at, n := a.gateway(nil, operatorKey), 0
		a.produce(ctx, 300*time.Millisecond, func() {
			n++
			for _, r := range []request{
				get(admin + "/status"), get(admin + "/cells"), get(admin + "/clusters/rel"),
				post(admin+"/tenants", map[string]string{"slug": fmt.Sprintf("g12-%d", n)}),
			} {
				a.ask(ctx, at, hist.AskArgs{Cluster: "admin", Does: hist.DoesConfigure}, r, 0)
			}
		})
	}, func(ctx context.Context, a *Actor) { // an operator's write that waits for the lost cell
		at := a.gateway(nil, operatorKey)
		a.produce(ctx, 500*time.Millisecond, func() { do(ctx, at, http.MethodPut, admin+"/cells/second/maintenance", []byte(`{"pop":false}`), 0) })
	})
	return w
}
