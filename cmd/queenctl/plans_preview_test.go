package main

import (
	"testing"
)

func TestPlansDiffShowsAffectedClusters(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	plan := func(fields string) *cli { return c.with("plans: [{code: " + c.cluster + ", " + fields + "}]") }
	plan("features: {kvs: true}").fails(`unknown feature "kvs"`, "plans", "diff", "-f", "-")
	plan("modes: {mgs: shadow}").fails("modes.mgs", "plans", "diff", "-f", "-")
	plan("").ok("plans", "apply", "-f", "-")
	c.ok("clusters", "update", c.cluster, "--plan", c.cluster)
	c.ok("push", "orders", "12345")
	plan("limits: {max_payload_bytes: 5}").prints("No affected cluster", "plans", "diff", "-f", "-")
	plan("limits: {max_payload_bytes: 4}").prints(c.cluster+" payload 4B 5B 1 request refused (now 0)", "plans", "diff", "-f", "-")
	plan("limits: {max_payload_bytes: 4, max_body_bytes: 3}").fails("exceeds max_body_bytes", "plans", "diff", "-f", "-")
}
