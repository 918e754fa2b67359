//go:build system

package main

import (
	"fmt"
	"strings"
	"testing"
)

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
