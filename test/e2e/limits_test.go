package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

// TestRetainedBytesBlockAndRelease fills a cluster to its cap: pushes are refused with the quota's name, everything
// that frees passes, and pushes come back after the deletion.
func TestRetainedBytesBlockAndRelease(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{"max_retained_bytes":10000}`)
	body := m{"items": []m{{"queue": "q", "payload": strings.Repeat("x", 4998)}}}
	c.push(t, body)
	c.push(t, body)
	r := c.call(t, "POST", "/api/v1/push", body)
	if e := r.refusal(t); r.status != 403 || e.Code != "storage_quota_exceeded" || e.Limit == nil || e.Limit.Used < 10000 {
		t.Fatalf("got %d %s", r.status, r.body)
	}
	got := c.pop(t, "q", "batch=10")
	if len(got.Messages) != 2 {
		t.Errorf("a full cluster must be able to consume: %+v", got)
	}
	if r := c.ack(t, []m{ackOf(got.Messages[1], "completed")}, nil); !r[0].Success {
		t.Errorf("ack: %+v", r[0])
	}
	if r := c.call(t, "DELETE", "/api/v1/resources/queues/q", nil); r.status != http.StatusOK {
		t.Fatalf("delete: %d %s", r.status, r.body)
	}
	testkit.Eventually(t, testkit.Patience, "the deletion to free the storage", func() bool {
		return c.call(t, "POST", "/api/v1/push", body).status == http.StatusCreated
	})
}

// TestAnOverRateGroupDrains runs a consumer group at about three times its plan's request rate: its pops are told to
// wait, its acks are not refused, and no lease expires.
func TestAnOverRateGroupDrains(t *testing.T) {
	testkit.SkipIfShort(t)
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

func TestHTTPSWithTheLocalCA(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, "")
	pem, err := os.ReadFile(c.proc.Credentials.CAFile)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		t.Fatal("no certificate in the CA file")
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	defer client.CloseIdleConnections()
	req, err := http.NewRequest("GET", c.proc.Credentials.GatewayHTTPSURL+"/api/v1/resources/queues", nil)
	if err != nil {
		t.Fatal(err)
	}
	key(c.read)(req)
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("got %d, %v", resp.StatusCode, err)
	}
}

// The limiter refuses each push after a deletion, until the gateway has measured the storage or counted the queues again.
func TestARefusalIsCountedOnlyWhenItIsSent(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	for name, limits := range map[string]m{"storage": {"max_retained_bytes": 1 << 20}, "queues": {"max_queues": 1}} {
		_, slug, queues := op.newLimitedTenant(limits)
		var sent int64
		push := func(queue string) bool {
			r := queues.do("POST /api/v1/push", m{"items": []m{{"queue": queue, "payload": strings.Repeat("x", 700<<10)}}})
			if r.status != http.StatusCreated {
				sent++
			}
			return r.status == http.StatusCreated
		}
		for range 3 {
			testkit.Eventually(t, testkit.Patience, "a push to pass", func() bool { return push("q") })
			queues.want(200, "DELETE /api/v1/resources/queues/q", nil)
		}
		testkit.Eventually(t, testkit.Patience, "a push to be refused", func() bool { return !push(uniqueSlug()) })
		if counted := op.limitLevel(slug, name).Refused; counted != sent {
			t.Errorf("%s: %d refusals were sent, and %d are counted", name, sent, counted)
		}
	}
}
