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

func TestComparingManyObjectsTakesFewRequests(t *testing.T) {
	t.Parallel()
	const objects = 70 // their payloads fill more than a page
	padding := strings.Repeat("x", 16_000)
	var queues, schedules []string
	for i := range objects {
		queues = append(queues, fmt.Sprintf("{name: q%d, retryLimit: %[1]d}", i))
		schedules = append(schedules, fmt.Sprintf(`{name: s%d, queue: q0, cron: "@yearly", payload: [%[1]d, %s]}`, i, padding))
	}
	file := fmt.Sprintf("queues: [%s], schedules: [%s]", strings.Join(queues, ", "), strings.Join(schedules, ", "))
	ci := newCLI(t).asTenant("--scopes", "admin,keys,read:payload")
	ci.part(file).ok("apply", "-f", "-")
	requests := ci.countResponses()
	wantFew := func(command string) {
		t.Helper()
		if _, total := requests.take(); total > 6 {
			t.Errorf("%s took %d requests", command, total)
		}
	}

	ci.part(file).prints("No changes.", "diff", "-f", "-")
	wantFew("diff")
	exported := ci.ok("export")
	wantFew("export")
	if n := strings.Count(exported, "xxx\"]"); n != objects {
		t.Errorf("the export has %d payloads, want %d", n, objects)
	}
	ci.with(exported).prints("No changes.", "apply", "-f", "-")
	wantFew("apply")

	changed := ci.part(strings.NewReplacer("retryLimit: 9}", "retryLimit: 10}", "[9, ", "[10, ").Replace(file))
	if changes := changed.changes(); len(changes) != 2 {
		t.Errorf("want a change of the last queue and of the last schedule, got %v", changes)
	}
	wantFew("a diff with changes")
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

func TestPushGrowsItsBatchesAndStopsAtABadLine(t *testing.T) {
	t.Parallel()
	const lines = 10_000
	c := newCLI(t, "--limit", "max_msgs_per_sec=unlimited", "--limit", "max_batch_items=unlimited", "--limit", "max_payload_bytes=1KiB")
	requests := c.countResponses()
	c.with(numbered(lines)+"oops\n1\n").fails("10000 messages pushed, continue with --from-line 10001", "push", "syntax")
	if _, total := requests.take(); total > 40 {
		t.Errorf("%d lines took %d requests", lines, total)
	}
	tooLarge := `"` + strings.Repeat("x", 2000) + "\"\n"
	c.fails("10000 messages pushed, continue with --from-line 10001", "push", "size", "-f", c.file(numbered(lines)+tooLarge+numbered(500)))
	for _, queue := range []string{"syntax", "size"} {
		if c.payloads(queue, "--all") != numbered(lines) {
			t.Errorf("%s does not hold the lines before the bad one in their order", queue)
		}
	}
}
