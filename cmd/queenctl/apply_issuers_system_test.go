//go:build system

package main

import (
	"regexp"
	"strings"
	"testing"
)

func TestExportedIssuersShowNoChanges(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.tenantFile(`issuers: [
		{` + corpIssuer + `active: false, algorithms: [RS256], rules: [` + checkoutRule + `, ` + viewerRule + `]},
		{name: ci, issuer: 'https://ci.example.com/', audience: "a, b", jwks_url: 'https://ci.example.com/k?v=1', rules: [
			{claim: azp, value: web, roles: [consumer], only: {consume: [events]}, partition_claim: [user, id], group: "007"},
			{claim: azp, value: app, scopes: [produce], only: {produce: [commands]}, partition_claim: sub},
			{claim: "a b", value: "true", scopes: [read, consume]}, {claim: "null", value: "1.10", roles: [admin]}]},
		{name: k8s, issuer: 'https://k8s.example.com', audience: [b, a], rules: [
			{name: Check out, claim: sub, prefix: "system:", when: [{claim: [k, ns], value: "123"}, {claim: ref, prefix: v}], roles: [producer],
			 limits: {max_req_per_sec: 0.5, req_burst: default, max_msgs_per_sec: 1_000}}],
		 jwks: {keys: [{kty: OKP, crv: Ed25519, kid: "1", key_ops: [verify], x: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo}]}}]`).converges()
	for _, flags := range [][]string{nil, {"--exact"}, {"--json"}} {
		exported := c.exportTenant(flags...)
		if !strings.Contains(exported.stdin, "realm_access") || strings.Count(exported.stdin, "partition_claim") != 2 {
			t.Fatalf("export %v lacks a rule:\n%s", flags, exported.stdin)
		}
		exported.prints("No changes.", "diff", "-f", "-")
	}
	widened := c.exportTenant()
	widened.stdin = regexp.MustCompile(`\n *partition_claim: sub`).ReplaceAllString(widened.stdin, "")
	widened.exits(exitDiffers, "diff -f -", `"partition_claim":"sub"`)
	fetching := c.tenantFile("ignore_unlisted: [issuers], issuers: [{name: k8s, issuer: 'https://k8s.example.com', audience: a, rules: []}]")
	fetching.exits(exitDiffers, "diff -f -", "jwks keys [1] (SHA-256", `audience ["a","b"] -> a`)
	fetching.converges("--yes")
}
