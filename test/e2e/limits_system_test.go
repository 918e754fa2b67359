//go:build system

package e2e

import (
	"context"
	"fmt"
	"net/http"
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
