package main

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
)

// responseCounts counts the responses to a cli's requests by their status.
type responseCounts struct {
	mu       sync.Mutex
	byStatus map[int]int
}

// take returns the counts since the last call, and their sum.
func (l *responseCounts) take() (byStatus map[int]int, total int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	byStatus = maps.Clone(l.byStatus)
	clear(l.byStatus)
	for _, n := range byStatus {
		total += n
	}
	return byStatus, total
}

// countResponses sends the requests of a cli that has an API key through a proxy.
func (c *cli) countResponses() *responseCounts {
	c.t.Helper()
	cluster, err := c.app(nil, nil, nil).target()
	if err != nil {
		c.t.Fatal(err)
	}
	counts := &responseCounts{byStatus: map[int]int{}}
	relay := proxyTo(c.t, cluster.URL)
	relay.ModifyResponse = func(r *http.Response) error {
		counts.mu.Lock()
		defer counts.mu.Unlock()
		counts.byStatus[r.StatusCode]++
		return nil
	}
	proxy := httptest.NewServer(relay)
	c.t.Cleanup(proxy.Close)
	c.env["QUEENCTL_URL"] = proxy.URL
	c.env["QUEENCTL_KEY"] = cluster.Key
	return counts
}

func TestPushSizesItsBatchesByThePlan(t *testing.T) {
	t.Parallel()
	const noRate = "--limit max_msgs_per_sec=unlimited "
	for name, tc := range map[string]struct {
		plan                string
		lines, mostTooLarge int
	}{
		"free":        {"--plan free", 120, 0},
		"pro":         {"--plan pro", 900, 0},
		"batch size":  {noRate + "--limit max_batch_items=300", 3000, 1},
		"body size":   {noRate + "--limit max_payload_bytes=1KiB --limit max_body_bytes=32KiB", 3000, 1},
		"small burst": {"--limit max_batch_items=40 --limit msgs_burst=40", 200, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCLI(t, strings.Fields(tc.plan)...)
			requests := c.countResponses()
			c.prints(fmt.Sprint(tc.lines, " queued"), "push", "orders", "-f", c.file(numbered(tc.lines)))
			if byStatus, _ := requests.take(); byStatus[http.StatusRequestEntityTooLarge] > tc.mostTooLarge {
				t.Errorf("want at most %d requests that are too large, got %v", tc.mostTooLarge, byStatus)
			}
			if c.payloads("orders", "--all") != numbered(tc.lines) {
				t.Error("the queue does not hold the lines in their order")
			}
		})
	}
}
