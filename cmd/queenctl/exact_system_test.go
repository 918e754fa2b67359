//go:build system

package main

import (
	"testing"
)

func TestRevertingAnExactFileRevertsTheServer(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	const plain = "queues: [{name: q}]"
	c.exactPart(`queues: [{name: q, retentionSeconds: 2s}], schedules: [{name: s, queue: q, cron: "@yearly", payload: 1}]`).converges()

	reverted := c.exactPart(plain)
	reverted.exits(exitDiffers, "diff -f -", "retentionSeconds 2s -> 0", "? schedule $/s Not in the file")
	reverted.exits(exitFailure, "apply -f -", "pass --yes")
	reverted.exits(exitFailure, "apply -f - --yes", "Applied 1 change.", "cannot reconcile schedule $/s")
	c.prints("0 0 1 1 *", "schedules", "get", "s")
	if left := c.config(exactHeader + "clusters: [{slug: $, " + plain + "}]").changes(); len(left) != 2 || !left[0].Unlisted ||
		left[1].Name != "tests" || left[1].PublicID == "" {
		t.Errorf("want the schedule and the key as unlisted, got %+v", left)
	}
	reverted.exits(0, "diff -f - --skip schedules", "No changes.")
	c.config("exact: true\ntenants: [{slug: $}]").exits(exitDiffers, "diff -f -", "? plan free", "? tenant demo", "? cluster $")
}

func TestExactDefaultsAreThoseOfAPush(t *testing.T) {
	t.Parallel()
	for _, settings := range []string{
		"spread: 1",
		"overrides: {default_completed_retention_seconds: 1d}",
		"overrides: {default_completed_retention_seconds: 90d}, unbounded_retention: ceiling",
	} {
		c := newCLI(t)
		c.part(onPro + settings).converges("--yes")
		for _, name := range []string{"billing.a", "plain", "x.y.z", ".odd"} {
			c.ok("push", name, "1")
		}
		c.exactPart("queues: [{name: billing.a}, {name: plain}, {name: x.y.z}, {name: .odd}]").exits(0, "diff -f -", "No changes.")
		c.exactPart("queues: [{name: billing.b}]").ok("apply", "-f", "-")
		c.prints("queues: - name: .odd - name: billing.a - name: billing.b - name: plain - name: x.y.z keys:", "export", "--exact", "--cluster",
			c.cluster)

		// Any other file has the defaults of /configure.
		c.part("queues: [{name: billing.c}]").converges()
		c.prints("name: billing.c namespace: \"\" task: \"\" leaseTime: 5m", "export", "--exact", "--cluster", c.cluster)
	}
}

func TestChangesNeedConsentUnlessHarmless(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	const (
		queue    = "queues: [{name: q, encryptionEnabled: true, retentionSeconds: 3s, retryLimit: 5"
		schedule = `schedules: [{name: s, queue: q, cron: "@yearly", payload: 1`
	)
	c.exactPart("queues: [{name: q, retentionSeconds: 2s}]").converges()
	c.exactPart(queue + "}]").converges()
	c.config("plans: [{code: $, modes: {msgs: shadow}}]").converges()
	c.part(schedule + `, paused: true}], keys: [{name: worker, scopes: [consume], only: {consume: ["team.*"]}}, {name: leaked, scopes: ` +
		`[admin]}]`).converges()
	c.ok("keys", "revoke", c.cluster, c.keysNamed("leaked")[0].PublicID, "--yes")

	const part = "clusters: [{slug: $, "
	for file, reason := range map[string]string{
		part + "queues: [{name: q, encryptionEnabled: false}]}]":                    "stores new messages unencrypted",
		part + queue + ", delayedProcessing: 20s}]}]":                               "deletes messages before delayedProcessing",
		part + "queues: [{name: new, delayedProcessing: 9, retentionSeconds: 3}]}]": "deletes messages before delayedProcessing",
		part + queue + ", windowBuffer: 1}]}]":                                      "changes windowBuffer",
		part + schedule + ", paused: false}]}]":                                     "resumes the schedule",
		part + "keys: [{name: worker, scopes: [consume], only: unrestricted}]}]":    "gives more rights to whoever holds key",
		part + "keys: [{name: leaked, scopes: [admin]}]}]":                          "creates a revoked key again",
		part + "tenant: $, plan: pro, spread: 2}]":                                  "changes spread",
		"plans: [{code: $}]":                       "changes modes.msgs",
		"tenants: [{slug: $, external_id: cus_1}]": "changes external_id",
	} {
		c.config(exactHeader+file).exits(exitFailure, "apply -f - --secrets-file "+c.secretsFile(), "Needs consent: "+reason, "pass --yes")
	}
	c.exactPart("tenant: $, plan: pro, overrides: {max_req_per_sec: 0}").exits(exitFailure, "apply -f -", "pass --yes")
}

func TestOneClustersTroubleLeavesTheOthers(t *testing.T) {
	t.Parallel()
	c, paused, healthy := newCLI(t), newCLI(t), newCLI(t)
	c.ok("keys", "create", c.cluster, "tests")
	c.ok("queues", "configure", "jobs", "--unordered")
	c.ok("clusters", "set-status", paused.cluster, "paused")
	paused.eventually("paused", "queues", "list")
	file := "clusters:\n" +
		"- {slug: $, queues: [{name: jobs, unordered: false, retryLimit: 9}], keys: [{name: tests, scopes: [read]}]}\n" +
		"- {slug: " + paused.cluster + ", queues: [{name: q}]}\n" +
		"- {slug: " + healthy.cluster + ", queues: [{name: q}]}\n"
	created := "+ queue " + healthy.cluster + "/q"

	c.config(exactHeader+file+"- {slug: new-$, tenant: $, plan: gold}").exits(exitFailure, "apply -f - --yes",
		"neither in the file nor on the server")
	healthy.prints("[]", "queues", "list", "--json")

	exact := c.config(exactHeader + file)
	exact.exits(exitFailure, "diff -f -", "! queue $/jobs unordered true -> false Cannot be applied", "! key $/tests",
		"! cluster "+paused.cluster, created)
	exact.exits(exitFailure, "apply -f - --yes", "Applied 2 changes.", "cannot reconcile queue $/jobs, key $/tests, cluster "+paused.cluster)
	healthy.ok("queues", "get", "q")
	c.prints("retryLimit 9", "queues", "get", "jobs")
	c.exactPart("queues: [{name: jobs, retryLimit: 9, leaseTime: 1m}]").exits(exitDiffers, "diff -f -", "cannot be turned off")

	// A refused write skips the rest of its cluster.
	c.ok("clusters", "set-status", paused.cluster, "export_only")
	paused.eventually("NAME", "queues", "list")
	c.config(exactHeader+"clusters:\n- {slug: "+paused.cluster+", queues: [{name: q}], keys: [{name: k, scopes: [read]}]}\n"+
		"- {slug: "+healthy.cluster+", queues: [{name: r}]}").
		exits(exitFailure, "apply -f - --secrets-file "+c.secretsFile(), "export_only", "skipping the rest of its cluster", "Applied 1 change.")
}
