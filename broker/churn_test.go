package broker

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// churn runs consumers of one group on two brokers, and records their deliveries and accepted acks.
type churn struct {
	brokers []*world
	nack    func(m message) bool // whether a delivery is reported as a dead letter; nil: none is
	stop    atomic.Bool
	running sync.WaitGroup

	mu        sync.Mutex     // guards below
	delivered map[string]int // by partition and transaction id
	accepted  map[string]int
	order     map[string][]*settling // by partition, as the acks were sent
}

// settling is an ack in flight. It is recorded before it is sent, because after the response another consumer may ack the
// next message first.
type settling struct {
	transactionID string
	accepted      bool
}

func startChurn(t *testing.T, nack func(message) bool) *churn {
	t.Helper()
	pool := pgtest.Reused(t)
	c := &churn{
		brokers: []*world{serve(t, pool, nil), serve(t, pool, nil)}, nack: nack,
		delivered: map[string]int{}, accepted: map[string]int{}, order: map[string][]*settling{},
	}
	for _, at := range c.brokers {
		for range 2 {
			c.running.Go(func() {
				for !c.stop.Load() {
					c.consume(at)
				}
			})
		}
	}
	t.Cleanup(c.end)
	return c
}

func (c *churn) end() {
	c.stop.Store(true)
	c.running.Wait()
}

// consume pops one batch and acks its messages one by one, in order.
func (c *churn) consume(at *world) {
	got := at.pop("orders?consumerGroup=g&subscriptionMode=all&batch=3&partitions=2&wait=true&timeout=1000")
	c.note(c.delivered, got.Messages...)
	ended := map[string]bool{} // partitions whose lease a dead letter has ended; the rest is redelivered
	for _, m := range got.Messages {
		if ended[m.Partition] {
			continue
		}
		status := "completed"
		if c.nack != nil && c.nack(m) {
			status = "dlq"
		}
		s := &settling{transactionID: m.TransactionID}
		c.mu.Lock()
		c.order[m.Partition] = append(c.order[m.Partition], s)
		c.mu.Unlock()
		if r := at.ack(status, "g", m)[0]; r.Success && !r.Noop {
			c.mu.Lock()
			s.accepted = true
			c.mu.Unlock()
			c.note(c.accepted, m)
		}
		ended[m.Partition] = status == "dlq"
	}
}

func key(m message) string { return m.Partition + "/" + m.TransactionID }

func (c *churn) note(in map[string]int, messages ...message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range messages {
		in[key(m)]++
	}
}

func (c *churn) count(in map[string]int, k string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return in[k]
}

// fill pushes n messages to each of some partitions and returns their keys.
func (c *churn) fill(t *testing.T, prefix string, partitions, n int) (keys []string) {
	t.Helper()
	for i := range n {
		var items []string
		for p := range partitions {
			id := fmt.Sprint(prefix, i)
			items = append(items, fmt.Sprintf(`{"queue":"orders","partition":"p%d","transactionId":%q,"payload":1}`, p, id))
			keys = append(keys, fmt.Sprintf("p%d/%s", p, id))
		}
		for _, r := range c.brokers[i%2].push(`{"items":[` + strings.Join(items, ",") + `]}`) {
			if r.Status != "queued" {
				t.Errorf("push of %s: %+v", r.TransactionID, r)
			}
		}
	}
	return keys
}

// all waits until each key has been acked at least the given number of times.
func (c *churn) all(t *testing.T, what string, keys []string, least int) {
	t.Helper()
	testkit.Eventually(c.brokers[0].t, testkit.Patience, what, func() bool {
		for _, k := range keys {
			if c.count(c.accepted, k) < least {
				return false
			}
		}
		return true
	})
}

// Cursors move back and forth while consumers run. No message after the last move is lost, and none is completed more
// often than it was delivered.
func TestSeeksWhileConsumersRun(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := startChurn(t, nil)
	w := c.brokers[0]
	const partitions, back = 4, 4
	keys := c.fill(t, "a", partitions, 10)
	c.all(t, "the first round", keys, 1)
	for i := range back {
		at := c.brokers[i%2]
		if i == 1 { // one partition alone
			at.do("POST", "/api/v1/consumer-groups/g/queues/orders/partitions/p0/seek", `{"timestamp":"2020-01-01T00:00:00Z"}`).want(t, 200)
			continue
		}
		before := map[string]int{}
		for _, k := range keys {
			before[k] = c.count(c.delivered, k)
		}
		at.do("POST", "/api/v1/consumer-groups/g/queues/orders/seek", `{"timestamp":"2020-01-01T00:00:00Z"}`).want(t, 200)
		keys = append(keys, c.fill(t, fmt.Sprint("b", i, "-"), partitions, 3)...)
		testkit.Eventually(w.t, testkit.Patience, "everything again", func() bool {
			for k, n := range before {
				if c.count(c.delivered, k) == n {
					return false
				}
			}
			return true
		})
	}
	c.all(t, "what was pushed meanwhile", keys, 1)
	testkit.Eventually(w.t, testkit.Patience, "the group is through", func() bool {
		return object(t, w.do("GET", "/api/v1/resources/queues/orders/depth?group=g", "").want(t, 200))["pending"] == 0.0
	})
	c.end()
	for _, k := range keys {
		if n := c.count(c.accepted, k); n > back+1 {
			t.Errorf("%s was completed %d times, and given again %d times", k, n, back)
		}
	}
}

// Dead letters are replayed while the consumers that create them run. Each replay delivers the message once more, under
// its new id, and it is completed once.
func TestReplaysWhileConsumersRun(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := startChurn(t, func(m message) bool {
		return !strings.HasPrefix(m.TransactionID, "dlq:") && strings.HasSuffix(m.TransactionID, "3")
	})
	w := c.brokers[0]
	const partitions, n = 3, 10
	keys := c.fill(t, "m", partitions, n)
	c.all(t, "all are settled", keys, 1)
	replayed := map[string]bool{}
	for len(replayed) < partitions {
		for i, l := range w.letters("queue=orders&limit=100").Messages {
			c.brokers[i%2].do("POST", "/api/v1/dlq/"+l.ID+"/replay", "").want(t, 200)
			replayed[fmt.Sprintf("%s/dlq:%s", l.Partition, l.ID)] = true
		}
	}
	for k := range replayed {
		keys = append(keys, k)
	}
	c.all(t, "what was replayed", keys, 1)
	c.end()
	for _, k := range keys {
		if got := c.count(c.accepted, k); got != 1 {
			t.Errorf("%s was settled %d times", k, got)
		}
	}
	if left := w.letters("queue=orders&limit=100").Messages; len(left) > 0 {
		t.Errorf("%d letters are left", len(left))
	}
}

// A queue is deleted and refilled with the same transaction ids while its consumers run. Both brokers forget its dedup
// keys, the last incarnation's messages arrive in order, and acks of earlier incarnations are refused.
func TestAQueueIsDeletedAndFilledWhileConsumersRun(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := startChurn(t, nil)
	w := c.brokers[0]
	const partitions, n, incarnations = 3, 6, 4
	for incarnation := range incarnations {
		keys := c.fill(t, "m", partitions, n) // checks that each is queued
		c.all(t, fmt.Sprint("incarnation ", incarnation), keys, incarnation+1)
		for _, k := range keys {
			if got := c.count(c.accepted, k); got != incarnation+1 {
				t.Errorf("incarnation %d: %s was completed %d times", incarnation, k, got)
			}
		}
		if incarnation < incarnations-1 {
			c.brokers[incarnation%2].do("DELETE", "/api/v1/resources/queues/orders", "").want(t, 200)
		}
	}
	c.end()
	for p, all := range c.order {
		var ids []string
		for _, s := range all {
			if s.accepted {
				ids = append(ids, s.transactionID)
			}
		}
		for i, id := range ids {
			if want := fmt.Sprint("m", i%n); id != want {
				t.Fatalf("partition %s: %v; at %d want %s", p, ids, i, want)
			}
		}
	}
	if got := w.pop("orders?consumerGroup=g"); len(got.Messages) > 0 {
		t.Errorf("delivered once more: %+v", got)
	}
}
