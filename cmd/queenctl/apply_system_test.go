//go:build system

package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/queengate/queengate/cmd/queenctl/internal/manifest"
	"github.com/queengate/queengate/wire"
)

func TestApplyChecksTheWholeFileFirst(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	const fresh = "slug: new-$, tenant: $, plan: free, "
	for entry, want := range map[string]string{
		"slug: new-$": "needs the field tenant",
		"slug: new-$, tenant: nobody, plan: free":                            "tenant not found",
		fresh + "cell: mars":                                                 "no active cell mars",
		fresh + "overrides: {max_qeues: 1}":                                  "overrides.max_qeues: unknown limit",
		fresh + "queues: [{name: q, retentionSeconds: 8d}]":                  "exceeds the plan's 7d",
		"slug: $, tenant: $, plan: gold":                                     "neither in the file nor on the server",
		"slug: $, " + onPro + "modes: {mgs: off}":                            "modes.mgs",
		fresh + "overrides: {max_queues: 1}, queues: [{name: a}, {name: b}]": "allows only 1 queues",
		"slug: $, queues: [{name: a}, {name: a}]":                            "defined twice",
		"slug: $, queues: [{name: a, ttl: 1h}]":                              `unknown field "ttl"`,
		"slug: $, queues: [{name: “a”}]":                                     "curly quote",
		"slug: $, queues: [{name: a, leaseTime: 0}]":                         "leaseTime must be 1",
		"slug: $, queues: [{name: a, retryLimit: }]":                         "has no value",
		"slug: $, queues: [{name: a, maxBatch: 2}]":                          "need unordered",
		"slug: $, queues: [{name: a, rateLimit: 1/s}]":                       "rateLimit: needs unordered",
		"slug: $, queues: [{name: jobs, rateLimit: 10}]":                     `such as "10/s"`,
		"slug: $, queues: [{name: a, minPopWaitTime: 2m}]":                   "turns 2m into 1m",
		fresh + "unbounded_retention: refuse, queues: [{name: a}]":           "the plan requires one",
		"slug: $, schedules: [{name: s, cron: 61 * * * *}]":                  "invalid minute",
		"slug: $, schedules: [{name: s, payload: {zip: 01234}}]":             "not a JSON number",
		"slug: $, schedules: [{name: s, payload: '{}'}]":                     "a string that contains JSON",
		"slug: $, schedules: [{name: s, payload: !env [HOME]}]":              "tag !env is not supported",
		"slug: $, keys: [{name: k, secret: qk_live_x}]":                      `unknown field "secret"`,
		"slug: $, keys: [{name: k, only: {produce: [a b]}}]":                 "looks like several entries",
		"slug: $, keys: [{name: k, scopes: [admin], only: {kv: [a]}}]":       "cannot be combined with the scope admin",
	} {
		_, stderr, status := c.config("plans: [{code: $}]\nclusters:\n- {"+entry+"}").run("apply", "-f", "-", "--yes")
		if status != exitFailure || !strings.Contains(stderr, "-: line 3: ") || !strings.Contains(stderr, want) ||
			strings.Contains(stderr, "qk_") {
			t.Errorf("%s: status %d, want line 3 and %q, got: %s", entry, status, want, stderr)
		}
	}
	c.config("plans: [{code: $}]\ntenants:\n- slug: $\n  time_zone: Mars").fails("line 4", "apply", "-f", "-")
	c.config("clusters:\n- schedules:\n  - cron: */5 * * * *").fails("in quotes", "apply", "-f", "-")
	c.config("plans: [{code: $}]").fails("is a directory", "apply", "-f", "-", "--secrets-file", t.TempDir())
	c.fails("not found", "plans", "export", c.cluster)

	// The state of the server is no mistake in the file, so these fail only their object.
	c.part("tenant: demo, plan: pro").exits(exitFailure, "apply -f -", "line 1: cluster $: tenant: the cluster belongs to $")
	c.part("keys: [{name: tests, scopes: [read]}]").exits(exitFailure, "apply -f -", "line 1: key tests: scopes:", "cannot be changed")
}

func TestApplyNeedsConsent(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.ok("push", "orders", "12345")
	const key, origin = "keys: [{name: k, scopes: [produce], ", "cors_origins: [https://a.example], "
	c.part(onPro + origin + "overrides: {max_queues: 9}, " + key + "only: {produce: [a, b]}}]").converges("--yes")
	c.part("queues: [{name: logs, retentionSeconds: 1d, retryLimit: 2, namespace: ops, task: audit}]").converges()
	c.part("queues: [{name: logs, retentionSeconds: 2d, retryLimit: 3, namespace: ops, task: audit}]").converges()
	c.config(exactHeader+"plans: [{code: $, limits: {max_payload_bytes: 4}}]\nclusters: [{slug: $, tenant: $, plan: $}]").
		prints("Needs consent: restricts cluster "+c.cluster+" by payload", "diff", "-f", "-", "--exit-code=false")
	const logs = "queues: [{name: logs, retentionSeconds: 1h, deadLetterQueue: false, retryLimit: 0, "
	for _, step := range [][2]string{
		{"queues: [{name: logs, retentionSeconds: 1h, namespace: ops, task: audit}]", "deletes messages by retentionSeconds 1h (0 at once"},
		{"queues: [{name: logs, retentionSeconds: 1h, namespace: ops, task: audit, deadLetterQueue: false}]", "drops messages"},
		{logs + "namespace: ops, task: audit}]", "after fewer retries"},
		{logs + "namespace: dev, task: audit}]", "consumers of the namespace ops"},
		{logs + "namespace: dev, task: ''}]", "consumers of the task audit"},
		{logs + "namespace: dev, unordered: true}]", "cannot be undone"},
		{key + "only: {produce: [b]}}]", `may not produce to "a"`},
		{key + "only: unrestricted, limits: {max_req_per_sec: 1}}]", "has a max_req_per_sec of 1"},
		{key + "limits: {}}]", "removes limits.max_req_per_sec"},
		{onPro + "cors_origins: [], overrides: {max_queues: 9}", "refuses web pages"},
		{onPro + "overrides: {}", "removes overrides.max_queues"},
		{onPro + "overrides: {max_payload_bytes: 4}", "by payload"},
		{"tenant: $, plan: free, overrides: {max_payload_bytes: 4}", "the feature streams"},
	} {
		c.part(step[0]).fails(step[1], "apply", "-f", "-")
		c.part(step[0]).converges("--yes")
	}
	c.exactPart(onPro+"unbounded_retention: ceiling, queues: [{name: orders}]").
		exits(exitFailure, "apply -f -", "Needs consent: deletes messages by retentionSeconds 30d")
}

func TestTenantAppliesItsPartWithinTheRequestRate(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.ok("clusters", "update", c.cluster, "--plan", "free", "--limit", "req_burst=2") // as if applications had spent the rest
	ci := c.asTenant("--scopes", "admin,keys,produce,read:payload")
	platform := c.file("clusters: [{slug: " + c.cluster + ", tenant: " + c.cluster + ", plan: pro}]")
	team := ci.part(`queues: [{name: a}, {name: b}], schedules: [{name: s, queue: a, cron: "@yearly", payload: 1}], keys: [{name: web, ` +
		`scopes: [produce]}]`)
	team.fails("needs an operator key", "apply", "-f", "-", "-f", platform)
	ci.with("clusters: [{slug: demo, queues: [{name: a}]}]").fails("needs an operator key", "apply", "-f", "-", "--cluster", "demo")
	ci.part("queues: [{name: a}], keys: [{name: k, scopes: [consume]}]").fails("yours lacks the scope consume", "apply", "-f", "-")
	c.prints("[]", "queues", "list", "--json")

	secrets := filepath.Join(t.TempDir(), "secrets")
	out := team.ok("apply", "-f", "-", "-f", platform, "--cluster", c.cluster, "--secrets-file", secrets, "--json")
	if saved, err := os.ReadFile(secrets); err != nil || !bytes.Contains(saved, []byte(`"secret":"qk_`)) || strings.Contains(out, "qk_") {
		t.Errorf("the secret is not in the file alone: %v\n%s", err, out)
	}
	team.prints("No changes.", "diff", "-f", "-")
	ci.with(ci.ok("export")).prints("No changes.", "apply", "-f", "-")
	if changes := ci.config("clusters: [{slug: $, keys: [{name: web, scopes: [produce]}]}]").changes(); len(changes) != 1 {
		t.Errorf("want only the harness's key as unlisted, and not the pipeline's own, got %v", changes)
	}
	c.prints("free", "clusters", "get", c.cluster)

	web := ci.keysNamed("web")[0].PublicID
	ci.fails("--yes", "keys", "restrict", c.cluster, web, "--only-produce", "a")
	ci.prints("produce:a", "keys", "restrict", c.cluster, web, "--only-produce", "a", "--yes")
	if key := decode[wire.APIKey](ci, "keys", "restrict", c.cluster, web, "--unrestricted"); key.Only != nil {
		t.Errorf("the key is still restricted to %+v", key.Only)
	}
	ci.part("keys: [{name: ci, scopes: [admin, keys, produce, 'read:payload'], limits: {max_msgs_per_sec: 1}}, " +
		"{name: unlimited, scopes: [produce]}]").converges("--yes")
}

func TestInterruptedApplyContinues(t *testing.T) {
	t.Parallel()
	c := newCLI(t).config(everyKind)
	for left := 9; left > 0; left-- {
		a := c.app(strings.NewReader(c.stdin), io.Discard, io.Discard)
		server, err := a.server(wire.TokenScopeConfiguration)()
		if err != nil {
			t.Fatal(err)
		}
		changes, err := a.diff(t.Context(), server, fileFlags{paths: []string{"-"}})
		if err != nil || len(changes) != left {
			t.Fatalf("got %v, %v; want %d changes", changes, err, left)
		}
		ctx, interrupt := context.WithCancel(t.Context())
		err = manifest.Apply(ctx, changes, func(*manifest.Change) error {
			interrupt()
			return nil
		})
		if interrupt(); errors.Is(err, context.Canceled) != (left > 1) {
			t.Fatalf("with %d changes left: %v", left, err)
		}
	}
	c.prints("No changes.", "diff", "-f", "-")
}
