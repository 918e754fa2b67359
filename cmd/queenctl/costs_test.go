package main

import (
	"regexp"
	"strings"
	"testing"
)

func TestCostsOfAllTenants(t *testing.T) {
	t.Parallel()
	free, paying := newCLI(t), newCLI(t)
	paying.config("plans: [{code: $, features: {}, price: {currency: EUR, monthly_fee: '30'}}]").converges()
	paying.ok("clusters", "update", paying.cluster, "--plan", paying.cluster, "--yes")

	paying.prints("TENANT MONTH SO-FAR FORECAST CURRENCY", "billing", "cost")
	text := paying.ok("billing", "cost", "--csv")
	want := regexp.MustCompile(`(?m)^` + paying.cluster + `,\d{4}-\d\d,\d+\.\d\d,\d+\.\d\d,EUR$`)
	if !strings.HasPrefix(text, "tenant,month,total,forecast,currency\n") || !want.MatchString(text) {
		t.Errorf("want a header and a line for %s in:\n%s", paying.cluster, text)
	}
	if strings.Contains(text, free.cluster+",") {
		t.Errorf("a tenant without a price is listed:\n%s", text)
	}
	paying.fails("--csv lists all tenants", "billing", "cost", paying.cluster, "--csv")
}
