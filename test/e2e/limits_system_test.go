//go:build system

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/stack"
)

// TestRestartAtACountCap restarts the processes while the cluster stands at its caps: what exists stays usable, nothing
// new gets in, and a deletion frees at once.
func TestRestartAtACountCap(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	c := s.newCluster(t, `{"max_queues":2,"max_partitions_per_queue":2}`)
	for _, pair := range [][2]string{{"a", "Default"}, {"a", "p1"}, {"a", "p2"}, {"b", "p1"}} {
		c.push(t, items(pair[0], pair[1], "t", 1))
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := s.proc.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	c.system = start(t, s.stack.Options)
	limit := func(queue, partition string) string {
		r := c.call(t, "POST", "/api/v1/push", items(queue, partition, "u", 1))
		if r.status == http.StatusCreated {
			return ""
		}
		if e := r.refusal(t); r.status == 403 && e.Code == "quota_exceeded" && e.Limit != nil {
			return e.Limit.Name
		}
		return fmt.Sprintf("%d %s", r.status, r.body)
	}
	for _, tt := range []struct{ queue, partition, want string }{
		{"c", "Default", "queues"}, {"a", "p3", "partitions"}, {"a", "p1", ""}, {"a", "Default", ""}, {"b", "p1", ""}, {"b", "p2", ""}, {"b", "p3", "partitions"},
	} {
		if got := limit(tt.queue, tt.partition); got != tt.want {
			t.Errorf("push to %s/%s is refused by %q, want %q", tt.queue, tt.partition, got, tt.want)
		}
	}
	// A batch with one pair too many stores nothing of the rest.
	r := c.call(t, "POST", "/api/v1/push", m{"items": []m{{"queue": "a", "partition": "p1", "payload": 1, "transactionId": "half"}, {"queue": "c", "payload": 1}}})
	if r.status != 403 {
		t.Errorf("got %d", r.status)
	}
	if again := c.push(t, m{"items": []m{{"queue": "a", "partition": "p1", "payload": 1, "transactionId": "half"}}}); again[0].Status != "queued" {
		t.Errorf("half of a refused batch was stored: %+v", again[0])
	}
	if r := c.call(t, "DELETE", "/api/v1/resources/queues/b", nil); r.status != http.StatusOK {
		t.Fatalf("delete: %d %s", r.status, r.body)
	}
	if got := limit("c", "Default"); got != "" {
		t.Errorf("after a deletion a new queue is refused by %q", got)
	}
}

// TestAnOverRateGroupDrains runs a consumer group at about three times its plan's request rate: its pops are told to
// wait, its acks are not refused, and no lease expires.
func TestAnOverRateGroupDrains(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, "")
	const partitions, each = 8, 5
	for p := range partitions {
		c.push(t, items("work", fmt.Sprint("p", p), "t", each))
	}
	c.override(t, `{"max_req_per_sec":20,"req_burst":10}`)
	c.settle(t)
	var mu sync.Mutex
	seen, throttled, refusedAcks := map[string]int{}, 0, 0
	done := func() bool { mu.Lock(); defer mu.Unlock(); return len(seen) == partitions*each }
	var wg sync.WaitGroup
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	for range 6 { // six workers at 10 requests a second each: 60/s against a plan of 20/s
		wg.Go(func() {
			tick := time.NewTicker(100 * time.Millisecond)
			defer tick.Stop()
			for !done() {
				select {
				case <-ctx.Done():
					return
				case <-tick.C:
				}
				r, err := c.try(ctx, "GET", "/api/v1/pop/queue/work?batch=1&leaseSeconds=30", nil)
				if err != nil {
					return
				}
				switch r.status {
				case 429:
					mu.Lock()
					throttled++
					mu.Unlock()
					after, _ := strconv.Atoi(r.header.Get("Retry-After"))
					select {
					case <-ctx.Done():
					case <-time.After(time.Duration(after) * time.Second):
					}
				case 200:
					var a popAnswer
					if err := json.Unmarshal(r.body, &a); err != nil {
						t.Error(err)
						return
					}
					for _, msg := range a.Messages {
						if msg.DeliveryAttempt != 1 {
							t.Errorf("%s was delivered %d times: a lease expired", msg.TransactionID, msg.DeliveryAttempt)
						}
						r, err := c.try(ctx, "POST", "/api/v1/ack", ackOf(msg, "completed"))
						if err != nil {
							return
						}
						mu.Lock()
						if r.status != 200 {
							refusedAcks++
						}
						seen[msg.Partition+msg.TransactionID]++
						mu.Unlock()
					}
				}
			}
		})
	}
	wg.Wait()
	if len(seen) != partitions*each || refusedAcks > 0 || throttled == 0 {
		t.Errorf("drained %d of %d, %d acks refused, %d pops told to wait", len(seen), partitions*each, refusedAcks, throttled)
	}
	for id, n := range seen {
		if n != 1 {
			t.Errorf("%s was delivered %d times", id, n)
		}
	}
}
