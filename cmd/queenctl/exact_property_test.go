//go:build system

package main

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/seeded"
)

// drawExactFile returns a valid exact file. All such files have the same objects, and omit about half of their fields.
func drawExactFile(r *rand.Rand) string {
	// Each argument is a field with its alternatives, separated by |.
	some := func(fields ...string) (text string) {
		for _, field := range fields {
			if choices := strings.Split(field, "|"); r.IntN(2) == 0 {
				text += ", " + choices[r.IntN(len(choices))]
			}
		}
		return text
	}
	queue := func(name string) string {
		kind := some("minPopWaitTime: 50ms")
		if r.IntN(8) == 0 {
			kind = ", unordered: true" + some("maxBatch: 5", "maxLeases: 2", "rateLimit: 10/s|rateLimit: 5/m")
		}
		kind += fmt.Sprint(", encryptionEnabled: ", r.IntN(2) == 0) // a file that omits it keeps the queue's value
		return "{name: " + name + kind + some(
			"namespace: ops|namespace: ''", "task: audit", "leaseTime: 10s|leaseTime: 5m", "retryLimit: 0|retryLimit: 9", "retryBackoffMs: 2s",
			"retryBackoffMaxMs: 1m", "maxDeliveries: 4", "deadLetterQueue: false", "delayedProcessing: 5s", "windowBuffer: 1s",
			"dedupWindowSeconds: 0|dedupWindowSeconds: 2d", "retentionSeconds: 1h|retentionSeconds: 2d",
			"completedRetentionSeconds: 0|completedRetentionSeconds: 10m", "maxWaitTimeSeconds: 1d", "retentionSinkHold: archive",
			"retentionSinkHoldMaxSeconds: 1h",
		) + "}"
	}
	return exactHeader +
		"plans: [{code: $" + some("name: Team", "features: {kv: true}|features: {timers: true}", "modes: {msgs: shadow}|modes: {retention: off}",
		"limits: {max_queues: 9}|limits: {max_retention_seconds: 3d}|limits: {max_retention_seconds: 7d, default_completed_retention_seconds: 1h}",
		"unbounded_retention: ceiling", "monthly_basis: push+delivery", "price: {currency: EUR, monthly_fee: 5}|price: {currency: EUR, per_million_messages: 1}") + "}]\n" +
		"tenants: [{slug: $" + some("name: Acme", "time_zone: Europe/Berlin", "external_id: $") + "}]\n" +
		"clusters:\n- {slug: $, tenant: $, plan: $" + some("overrides: {max_queues: unlimited}|overrides: {default_completed_retention_seconds: 2h}",
		"modes: {req: shadow}", "unbounded_retention: allow|unbounded_retention: ceiling", "monthly_basis: push", "spread: 2", "cors_origins: [https://a.example]") +
		",\n  queues: [" + queue("mail") + ",\n    " + queue("billing.eu") + "],\n" +
		`  schedules: [{name: s, cron: "@yearly", ` + []string{"queue: mail, payload: 1", "queue: billing.eu, payload: {a: null}"}[r.IntN(2)] +
		some("partition: p", "timezone: Asia/Tokyo", "paused: true") + "}],\n" +
		"  keys: [{name: k, scopes: [produce]" + some("only: {produce: [mail]}|only: {produce: [a, b]}", "limits: {max_req_per_sec: 5}|limits: {max_msgs_per_sec: 9, msgs_burst: 20}") + "}]}"
}

var (
	irreversible     = regexp.MustCompile(`queue (\S+): unordered: cannot be turned off`)
	unorderedOptions = regexp.MustCompile(`(?m)^ +(unordered|maxBatch|maxLeases|rateLimit|minPopWaitTime): .*\n`)
)

// Applying A, B and A again leaves what A alone leaves, or names the change that cannot be undone.
func TestApplyingAnExactFileUndoesAnyOther(t *testing.T) {
	t.Parallel()
	for n := range 16 {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			r, c := seeded.Rand(n), operatorCLI(t)
			a, b := c.config(drawExactFile(r)), c.config(drawExactFile(r))
			defer func() {
				if t.Failed() {
					t.Logf("A:\n%s\nB:\n%s", a.stdin, b.stdin)
				}
			}()
			// The export with all options does not depend on what queenctl takes for the defaults.
			export := func() string {
				return c.ok("plans", "export", c.cluster) + c.ok("tenants", "get", c.cluster, "--json") +
					c.ok("clusters", "get", c.cluster, "--json") + c.ok("export", "--cluster", c.cluster)
			}
			// apply returns the queues that stay unordered, which must be the only cause of a failure.
			apply := func(file *cli) (stuck []string) {
				stdout, stderr, status := file.run("apply", "-f", "-", "--yes")
				for _, m := range irreversible.FindAllStringSubmatch(stdout, -1) {
					stuck = append(stuck, "queue "+c.cluster+"/"+m[1])
				}
				if (status == 0) != (stuck == nil) || stuck != nil && !strings.HasSuffix(stderr, "cannot reconcile "+strings.Join(stuck, ", ")+"\n") {
					t.Fatalf("status %d: %s%s", status, stdout, stderr)
				}
				return stuck
			}

			a.converges()
			alone := export()
			c.with(c.ok("export", "--exact", "--cluster", c.cluster)).prints("No changes.", "diff", "-f", "-")
			apply(b)
			stuck, again := apply(a), export()
			if stuck != nil {
				alone, again = unorderedOptions.ReplaceAllString(alone, ""), unorderedOptions.ReplaceAllString(again, "")
			}
			if again != alone {
				t.Errorf("A alone:\n%s\nA, B and A:\n%s", alone, again)
			}
			var left []string
			for _, change := range a.changes() {
				left = append(left, change.String())
			}
			if !slices.Equal(left, stuck) {
				t.Errorf("diff reports %q, want %q", left, stuck)
			}
		})
	}
}
