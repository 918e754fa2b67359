//go:build system

package main

import (
	"strings"
	"testing"
)

func TestPlanChangesShowCostsAndGuardThePrice(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	price := func(fields string) *cli {
		return c.with("plans: [{code: " + c.cluster + ", price: {currency: EUR, " + fields + "}}]")
	}
	price("monthly_fee: 49, included_messages: 10M").ok("plans", "apply", "-f", "-")
	c.prints("0.00 -> 49.00 EUR", "clusters", "update", c.cluster, "--plan", c.cluster, "--dry-run")
	if _, stderr, status := c.run("clusters", "update", c.cluster, "--plan", c.cluster); status != 0 ||
		!strings.Contains(stderr, "0.00 -> 49.00 EUR for a full month") {
		t.Errorf("status %d: %s", status, stderr)
	}
	price("monthly_fee: 4900, included_messages: 10M").prints("49.00 -> 4900.00 EUR", "plans", "diff", "-f", "-")
	price("monthly_fee: 49").fails("remove price.included_messages of plan", "plans", "apply", "-f", "-")
	price("monthly_fee: 49, included_messages: 0").ok("plans", "apply", "-f", "-")
	price("monthly_fee: 49").prints("No changes", "plans", "diff", "-f", "-")
}
