package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestRetentionPreviewNamesThePlansCeiling(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.ok("push", "q", "1")
	plan := c.file("plans: [{code: " + c.cluster + ", unbounded_retention: ceiling, limits: {max_retention_seconds: 1h}}]")
	c.ok("plans", "apply", "-f", plan, "--yes")
	c.ok("clusters", "update", c.cluster, "--plan", c.cluster, "--yes")
	c.eventually("Your plan also sets the retention to 1h", "queues", "preview-retention", "q", "--completed-retention", "1m")

	_, stderr, status := c.run("queues", "preview-retention", "q", "--retention", "30m")
	if status != 0 || strings.Contains(stderr, "Your plan") {
		t.Errorf("a retention below the ceiling got status %d and %q", status, stderr)
	}
}

// A raised message rate admits pushes whose pops and acks can exceed a request rate that refuses nothing today.
func TestPreviewDoesNotCallNewRefusalsNoWorse(t *testing.T) {
	t.Parallel()
	requests := wire.PlanImpact{Cluster: "shop", Limit: "req", Field: "max_req_per_sec", Allowed: 60, Peak: 90, Refused: 413}
	got := fmt.Sprint(previewRows(&wire.PlanPreview{Clusters: 1, Remaining: []wire.PlanImpact{requests}}))
	for _, want := range []string{"or would after the change", "413 requests refused (now 0)"} {
		if !strings.Contains(got, want) {
			t.Errorf("want %q in %s", want, got)
		}
	}
}
