//go:build system

package e2e

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// workQueue is a queue of a fleet whose jobs can all run at once.
type workQueue struct {
	t         *testing.T
	fleet     *stack.Stack
	sdk       *client.Client
	name      string
	unordered bool
}

// forWorkQueues runs a test with an ordered and an unordered queue.
func forWorkQueues(t *testing.T, fleet *stack.Stack, test func(*testing.T, *workQueue)) {
	for _, kind := range []string{"ordered", "unordered"} {
		t.Run(kind, func(t *testing.T) {
			q := &workQueue{t: t, fleet: fleet, name: fmt.Sprint(kind, clusterSerial.Add(1)), unordered: kind == "unordered"}
			q.sdk = q.connect(0)
			if _, err := q.sdk.Configure(t.Context(), q.name, client.QueueOptions{Unordered: &q.unordered}); err != nil {
				t.Fatal(err)
			}
			test(t, q)
		})
	}
}

func (q *workQueue) connect(gateway int) *client.Client {
	c, err := client.New(client.Options{URLs: []string{"http://" + q.fleet.Gateways[gateway].Addr}, Key: q.fleet.Cells[0].Key})
	if err != nil {
		q.t.Fatal(err)
	}
	q.t.Cleanup(c.Close)
	return c
}

// push stores n jobs in one request.
func (q *workQueue) push(n int) {
	items := make([]client.Item, n)
	for i := range items {
		if items[i] = (client.Item{Queue: q.name, Payload: i}); !q.unordered {
			items[i].Partition = fmt.Sprint(i)
		}
	}
	if _, err := q.sdk.PushAll(q.t.Context(), items...); err != nil {
		q.t.Fatal(err)
	}
}

// consume runs a consumer with its own connections until the test ends.
func (q *workQueue) consume(gateway, workers int, h client.Handler) {
	var running sync.WaitGroup
	c, options := q.connect(gateway), client.ConsumeOptions{Workers: workers, PopOptions: client.PopOptions{Wait: time.Minute}}
	running.Go(func() {
		if err := c.Consume(q.t.Context(), q.name, h, options); err != nil {
			q.t.Error(err)
		}
	})
	q.t.Cleanup(running.Wait)
}

func (q *workQueue) awaitParked(want float64) {
	testkit.Eventually(q.t, testkit.Patience, fmt.Sprint(want, " parked polls"), func() bool {
		var n float64
		for _, b := range q.fleet.Brokers {
			n += metric(q.t, "http://"+b.Ops+"/metrics", "queengate_broker_parked_polls")
		}
		return n == want
	})
}

// divideBurst pushes 20 jobs to four idle consumers with 20 workers each, and returns how many each has got.
func (q *workQueue) divideBurst() []int {
	q.awaitParked(0)
	got, started := make([]int, 4), make(chan int, 20)
	for i := range got {
		q.consume(i%2, 20, func(context.Context, *client.Message) error {
			started <- i
			<-q.t.Context().Done()
			return nil
		})
	}
	q.awaitParked(4)
	q.push(20)
	testkit.Eventually(q.t, testkit.Patience, "all jobs to start", func() bool { return len(started) == 20 })
	for range 20 {
		got[<-started]++
	}
	return got
}

func TestABurstIsDividedAmongConsumers(t *testing.T) {
	t.Parallel()
	forWorkQueues(t, stack.Start(t, stack.Options{Gateways: 2, Brokers: 2, Redis: true}), func(t *testing.T, q *workQueue) {
		if got := q.divideBurst(); slices.Max(got) > 10 {
			t.Errorf("the consumers got %v jobs, want none above twice its share", got)
		}
	})
}
