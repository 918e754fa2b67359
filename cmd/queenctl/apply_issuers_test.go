package main

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// tenantFile is config for an exact file with the test's tenant and these fields.
func (c *cli) tenantFile(fields string) *cli {
	return c.config("exact: true\nignore_unlisted: [plans, tenants, clusters]\ntenants: [{slug: $, " + fields + "}]")
}

const (
	corpIssuer   = "name: corp, issuer: 'https://id.example.com', audience: account, "
	checkoutRule = "{claim: azp, value: checkout, roles: [producer], clusters: [$], only: {produce: [orders]}}"
	viewerRule   = "{claim: [realm_access, roles], value: '007', roles: [viewer]}"
)

// exportTenant returns a cli whose input is the test's tenant from an export. The rest of the service belongs to other tests.
func (c *cli) exportTenant(flags ...string) *cli {
	c.t.Helper()
	stdout, stderr, _ := c.run(append([]string{"export"}, flags...)...) // the cluster of another test may be suspended
	var exported struct {
		Exact   bool
		Tenants []yaml.Node
	}
	if err := yaml.Unmarshal([]byte(stdout), &exported); err != nil {
		c.t.Fatal(err)
	}
	for _, node := range exported.Tenants {
		var tenant struct{ Slug string }
		if node.Decode(&tenant) != nil || tenant.Slug != c.cluster {
			continue
		}
		text, err := yaml.Marshal(map[string]any{
			"exact": exported.Exact, "ignore_unlisted": []string{"plans", "tenants", "clusters"}, "tenants": []yaml.Node{node},
		})
		if err != nil {
			c.t.Fatal(err)
		}
		return c.with(string(text))
	}
	c.t.Fatalf("the export lacks tenant %s: %s", c.cluster, stderr)
	return nil
}

func TestChangingAnIssuerNeedsConsent(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	first := c.tenantFile("issuers: [{" + corpIssuer + "rules: [" + checkoutRule + "]}]")
	first.exits(exitDiffers, "diff -f -", "+ issuer "+c.cluster+"/corp")
	first.converges()

	second := c.tenantFile("issuers: [{" + corpIssuer + "rules: [" + viewerRule + ", " + checkoutRule + "]}]")
	shown := second.ok("diff", "-f", "-", "--exit-code=false")
	if !contains(shown, `rules[0] {"claim":["realm_access","roles"]`) || strings.Contains(shown, "checkout") {
		t.Errorf("want only the new rule in:\n%s", shown)
	}
	second.fails("changes rules", "apply", "-f", "-")
	first.prints("No changes.", "diff", "-f", "-")
	second.converges("--yes")
	first.prints(`"value":"007"} -> none`, "apply", "-f", "-", "--yes")

	c.tenantFile("issuers: [{" + corpIssuer + "active: false, jwks_url: 'https://id.example.com/k', rules: []}]").converges("--yes")
	first.exits(exitDiffers, "diff -f -", "active false -> true", "jwks_url https://id.example.com/k -> none")
	first.fails("pass --yes", "apply", "-f", "-")
	c.config("tenants: [{slug: $, issuers: [{"+corpIssuer+"rules: []}]}]").fails("active: false", "apply", "-f", "-", "--yes")
	first.converges("--yes")
}

func TestAFileOfOnlyIssuersKeepsTheTenantsSettings(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	named := c.config("tenants: [{slug: $, name: Acme}]")
	named.converges("--yes")
	c.config("tenants: [{slug: $, issuers: [{" + corpIssuer + "rules: []}]}]").converges()
	named.prints("No changes.", "diff", "-f", "-")
	c.tenantFile("issuers: []").exits(exitDiffers, "diff -f -", "name Acme -> "+c.cluster)
}

func TestUnlistedIssuerIsDrift(t *testing.T) {
	t.Parallel()
	c := operatorCLI(t)
	listed := c.tenantFile("issuers: [{" + corpIssuer + "rules: [" + viewerRule + "]}]")
	listed.converges() // together with its tenant

	c.tenantFile("").prints("No changes.", "apply", "-f", "-")
	c.tenantFile("issuers: [], ignore_unlisted: [issuers]").prints("No changes.", "apply", "-f", "-")
	none := c.tenantFile("issuers: []")
	none.exits(exitDiffers, "diff -f -", "? issuer "+c.cluster+"/corp")
	none.fails("cannot reconcile issuer "+c.cluster+"/corp", "apply", "-f", "-", "--yes")
	renamed := c.tenantFile("issuers: [{name: other, issuer: 'https://id.example.com', audience: a, rules: []}]")
	renamed.exits(exitDiffers, "diff -f -", "the tenant's issuer corp has this URL")
	listed.prints("No changes.", "diff", "-f", "-")

	c.tenantFile("issuers: [{" + corpIssuer + "active: false, rules: []}]").converges("--yes")
	none.prints("? issuer", "apply", "-f", "-") // it admits nobody, so the apply succeeds
}

func TestApplyShowsWarningsAboutRules(t *testing.T) {
	t.Parallel()
	c := operatorCLI(t)
	file := c.config(`
tenants: [{slug: $, issuers: [{` + corpIssuer + `rules: [` + checkoutRule + `, {claim: a, value: b*, roles: [viewer]}]}]}]
clusters: [{slug: $, tenant: $, plan: pro}]`)
	for _, command := range []string{"apply", "diff"} {
		_, stderr, status := file.run(command, "-f", "-")
		// The cluster is created first, so there is no warning about it.
		if want := "Warning: issuer " + c.cluster + `/corp: rules[1]: * is not a wildcard`; status != 0 || !contains(stderr, want) {
			t.Errorf("%s: status %d, want %s in: %s", command, status, want, stderr)
		}
	}
}
