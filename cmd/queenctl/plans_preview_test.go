package main

import (
	"strings"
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

func TestPlanChangesShowCostsAndGuardThePrice(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	price := func(fields string) *cli {
		return c.with("plans: [{code: " + c.cluster + ", price: {currency: EUR, " + fields + "}}]")
	}
	price("monthly_fee: 49, included_messages: 10M").ok("plans", "apply", "-f", "-")
	c.prints("0.00 -> 49.00 EUR", "clusters", "update", c.cluster, "--plan", c.cluster, "--dry-run")
	if _, stderr, status := c.run("clusters", "update", c.cluster, "--plan", c.cluster); status != 0 || !strings.Contains(stderr, "0.00 -> 49.00 EUR for a full month") {
		t.Errorf("status %d: %s", status, stderr)
	}
	price("monthly_fee: 4900, included_messages: 10M").prints("49.00 -> 4900.00 EUR", "plans", "diff", "-f", "-")
	price("monthly_fee: 49").fails("remove price.included_messages of plan", "plans", "apply", "-f", "-")
	price("monthly_fee: 49, included_messages: 0").ok("plans", "apply", "-f", "-")
	price("monthly_fee: 49").prints("No changes", "plans", "diff", "-f", "-")
}
