package e2e

import (
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestDuplicatesDoNotUseUpTheMonth(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{"monthly_msgs_quota":5}`)
	item := func(id string) m { return m{"queue": "q", "payload": 1, "transactionId": id} }
	for range 6 {
		c.push(t, m{"items": []m{item("a")}})
	}
	c.push(t, m{"items": []m{item("a"), item("b"), item("b")}})
	twice := m{"operations": []m{{"type": "push", "items": []m{item("c"), item("c")}}}}
	if r := c.call(t, "POST", "/api/v1/transaction", twice); r.status != 200 {
		t.Fatalf("got %d %s", r.status, r.body)
	}
	r := c.call(t, "POST", "/api/v1/push", items("q", "p", "d", 3))
	if e := r.refusal(t); r.status != 403 || e.Limit == nil || e.Limit.Used != 3 {
		t.Fatalf("got %d %s, want 3 messages used", r.status, r.body)
	}
}

// Queen's 0.15 SDKs flush buffers of 100 concurrently and drop the ones that are refused.
func TestANewDemoClusterTakesTenThousandMessages(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	c := &cluster{system: s, slug: s.proc.Credentials.Cluster, full: s.proc.Credentials.APIKey, client: &http.Client{Transport: &http.Transport{}}}
	defer c.client.CloseIdleConnections()
	var flushes sync.WaitGroup
	for i := range 100 {
		flushes.Go(func() {
			r, err := c.try(t.Context(), "POST", "/api/v1/push", items("q", "p", fmt.Sprint(i, "-"), 100))
			if err != nil || r.status != 201 {
				t.Errorf("batch %d: got %d %s, %v", i, r.status, r.body, err)
			}
		})
	}
	flushes.Wait()
}

func TestProducersThatObeyRetryAfterGetIn(t *testing.T) {
	t.Parallel()
	for _, limits := range []string{`{"max_msgs_per_sec":50,"msgs_burst":100}`, `{"max_req_per_sec":5,"req_burst":10}`} {
		c := shared(t).newCluster(t, limits)
		var producers sync.WaitGroup
		defer producers.Wait()
		for p := range 8 {
			producers.Go(func() {
				for sent, attempt := 0, 1; sent < 7; attempt++ {
					r, err := c.try(t.Context(), "POST", "/api/v1/push", items("q", "p", fmt.Sprint(p, "-", sent, "-"), 10))
					if err != nil || r.status != 201 && attempt == 5 {
						t.Errorf("%s: attempt %d: got %d %s, %v", limits, attempt, r.status, r.body, err)
						return
					}
					if r.status == 201 {
						sent, attempt = sent+1, 0
					}
					seconds, _ := strconv.Atoi(r.header.Get("Retry-After")) // absent after a success
					time.Sleep(time.Duration(seconds*(800+50*p)) * time.Millisecond)
				}
			})
		}
	}
}
