//go:build system

package main

import (
	"testing"
)

func TestFindAThrottledClusterAndPreviewItsChange(t *testing.T) {
	t.Parallel()
	c := newCLI(t, "--limit", "max_payload_bytes=4")
	for range 3 {
		c.fails("payload_too_large", "push", "orders", "12345")
	}
	c.ok("push", "orders", "123")
	c.eventually(c.cluster+" "+c.cluster+" pro 3", "activity", "--window", "1h")
	c.prints(c.cluster+" 413 payload_too_large payload POST /api/v1/push", "refusals", "list", "--cluster", c.cluster, "--limit", "1")

	update := func(args ...string) []string { return append([]string{"clusters", "update", c.cluster}, args...) }
	c.prints("payload 5B 5B 0 requests refused (now 3)", update("--limit", "max_payload_bytes=5", "--dry-run")...)
	c.prints("max_payload_bytes=4B", "clusters", "get", c.cluster)
	_, stderr, status := c.run(update("--limit", "max_msgs_per_sec=5000", "--limit", "msgs_burst=10", "--limit", "max_payload_bytes=2")...)
	if status != 0 || !contains(stderr, "Raise msgs_burst too") || !contains(stderr, "payload would be 2B") {
		t.Errorf("status %d, want 0 and two warnings: %s", status, stderr)
	}
}

func TestOperatorListsFindingsAndBacklogs(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	for range 3 {
		c.ok("push", "orders", "1")
	}
	c.ok("messages", "dead-letter", "orders", "Default", "0")
	c.eventually("dead_letters - 1 dead letter to review in orders", "findings", "--cluster", c.cluster)
	c.prints(c.cluster+" "+c.cluster+" orders 2", "backlogs", "--tenant", c.cluster)
	c.fails("not found", "findings", "--cluster", "none")
}
