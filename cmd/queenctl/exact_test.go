package main

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/cmd/queenctl/internal/manifest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

// exactHeader begins an exact file on the shared server, whose other objects belong to other tests.
const exactHeader = "exact: true\nignore_unlisted: [plans, tenants, clusters]\n"

// exactPart is part for an exact file. It ignores the harness's key.
func (c *cli) exactPart(fields string) *cli {
	return c.config(exactHeader + "clusters: [{slug: $, ignore_unlisted: [keys], " + fields + "}]")
}

// exits runs a command that must end with this status, and whose two outputs must contain the texts.
func (c *cli) exits(status int, command string, want ...string) {
	c.t.Helper()
	stdout, stderr, got := c.run(strings.Fields(command)...)
	if got != status || slices.ContainsFunc(want, func(text string) bool { return !contains(stdout+stderr, strings.ReplaceAll(text, "$", c.cluster)) }) {
		c.t.Errorf("queenctl %s: status %d, want %d and %q in:\n%s%s", command, got, status, want, stdout, stderr)
	}
}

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
	if left := c.config(exactHeader + "clusters: [{slug: $, " + plain + "}]").changes(); len(left) != 2 || !left[0].Unlisted || left[1].Name != "tests" || left[1].PublicID == "" {
		t.Errorf("want the schedule and the key as unlisted, got %+v", left)
	}
	reverted.exits(0, "diff -f - --skip schedules", "No changes.")
	c.config("exact: true\ntenants: [{slug: $}]").exits(exitDiffers, "diff -f -", "? plan free", "? tenant demo", "? cluster $")
}

func (c *cli) changes() []manifest.Change {
	c.t.Helper()
	return decode[[]manifest.Change](c, "diff", "-f", "-", "--exit-code=false")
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
		c.prints("queues: - name: .odd - name: billing.a - name: billing.b - name: plain - name: x.y.z keys:", "export", "--exact", "--cluster", c.cluster)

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
	c.part(schedule + `, paused: true}], keys: [{name: worker, scopes: [consume], only: {consume: ["team.*"]}}, {name: leaked, scopes: [admin]}]`).converges()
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

	c.config(exactHeader+file+"- {slug: new-$, tenant: $, plan: gold}").exits(exitFailure, "apply -f - --yes", "neither in the file nor on the server")
	healthy.prints("[]", "queues", "list", "--json")

	exact := c.config(exactHeader + file)
	exact.exits(exitFailure, "diff -f -", "! queue $/jobs unordered true -> false Cannot be applied", "! key $/tests", "! cluster "+paused.cluster, created)
	exact.exits(exitFailure, "apply -f - --yes", "Applied 2 changes.", "cannot reconcile queue $/jobs, key $/tests, cluster "+paused.cluster)
	healthy.ok("queues", "get", "q")
	c.prints("retryLimit 9", "queues", "get", "jobs")
	c.exactPart("queues: [{name: jobs, retryLimit: 9, leaseTime: 1m}]").exits(exitDiffers, "diff -f -", "cannot be turned off")

	// A refused write skips the rest of its cluster.
	c.ok("clusters", "set-status", paused.cluster, "export_only")
	paused.eventually("NAME", "queues", "list")
	c.config(exactHeader+"clusters:\n- {slug: "+paused.cluster+", queues: [{name: q}], keys: [{name: k, scopes: [read]}]}\n- {slug: "+healthy.cluster+", queues: [{name: r}]}").
		exits(exitFailure, "apply -f - --secrets-file "+c.secretsFile(), "export_only", "skipping the rest of its cluster", "Applied 1 change.")
}

func TestAnObjectThatThePlanRefusesLeavesTheOthers(t *testing.T) {
	t.Parallel()
	c := newCLI(t, "--limit", "max_queues=2")
	c.exactPart("queues: [{name: old, retentionSeconds: 2s}, {name: manual}]").converges()
	c.exactPart(`queues: [{name: new}, {name: old}], schedules: [{name: s, queue: new, cron: "@yearly", payload: 1}]`).
		exits(exitFailure, "apply -f - --yes", "allows only 2 queues", "retentionSeconds 2s -> 0", "Applied 1 change.", "cannot reconcile queue $/new, schedule $/s")

	// A tenant's own file is at fault if it exceeds the plan's retention.
	const tooLong = "queues: [{name: manual, retryLimit: 9}, {name: old, retentionSeconds: 31d}]"
	c.asTenant("--scopes", "admin,keys").exactPart(tooLong).exits(exitFailure, "apply -f - --yes", "exceeds the plan's 30d")
	c.exactPart(tooLong).exits(exitDiffers, "diff -f -", "retryLimit 3 -> 9", "! queue $/old")
}

func TestUnlistedKeys(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	file := c.config(c.ok("export", "--exact", "--cluster", c.cluster))
	first := decode[wire.APIKey](c, "keys", "create", c.cluster, "manual")
	second := decode[wire.APIKey](c, "keys", "rotate", c.cluster, first.PublicID)
	c.ok("keys", "revoke", c.cluster, second.PublicID, "--yes")
	file.exits(exitDiffers, "diff -f -", "keys revoke $ "+first.PublicID)

	// Another entry can ignore a list that this one omits, but not one that it has.
	const ignoring = exactHeader + "clusters: [{slug: $, ignore_unlisted: [keys]}, {slug: $, "
	c.config(ignoring+"queues: []}]").exits(0, "diff -f -", "No changes.")
	c.config(ignoring+"keys: []}]").exits(exitDiffers, "diff -f -", "? key $/manual")
}

func TestSimultaneousAppliesCreateOneKey(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	compare := func(scope string) []*manifest.Change {
		a := c.app(strings.NewReader(c.part("keys: [{name: ci, scopes: ["+scope+"]}]").stdin), io.Discard, io.Discard)
		server, err := a.server(wire.TokenScopeConfiguration)()
		if err != nil {
			t.Fatal(err)
		}
		changes, err := a.diff(t.Context(), server, fileFlags{paths: []string{"-"}})
		if err != nil {
			t.Fatal(err)
		}
		return changes
	}
	apply := func(changes []*manifest.Change) error {
		err := manifest.Apply(context.Background(), changes, func(*manifest.Change) error { return nil })
		return cmp.Or(err, manifest.Unresolved(changes, true))
	}
	first, same, other := compare("read"), compare("read"), compare("admin")
	if err := apply(first); err != nil || apply(same) != nil || same[0].Secret != "" || apply(other) == nil {
		t.Errorf("want the first run to create the key, an equal one to succeed without a secret, and another to fail: %v", err)
	}
	if keys := c.keysNamed("ci"); len(keys) != 1 {
		t.Errorf("got %d keys", len(keys))
	}
}

func TestComparisonsNeedLittlePower(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	file := `queues: [{name: q, retentionSeconds: 1h}], schedules: [{name: s, queue: q, cron: "@yearly", payload: 1}], keys: [{name: k, scopes: [read]}]`
	c.exactPart(file).converges()
	reader := offlineCLI(t)
	reader.cluster = c.cluster
	reader.ok("context", "set", "ci", "--url", stack.Shared(t).Up.Credentials.GatewayURL, "--key", c.ok("keys", "create", c.cluster, "reader", "--scopes", "read"))
	reader.eventually("NAME", "queues", "list")
	stricter := reader.exactPart(strings.Replace(file, "1h", "1m, encryptionEnabled: true", 1))
	stricter.exits(exitFailure, "diff -f -", "needs the scope read:payload", "cluster $: 403", "0 at once")
	stricter.exits(exitDiffers, "diff -f - --skip keys,schedules", "0 at once")
	reader.with(reader.ok("export", "--exact")).exits(0, "diff -f -", "No changes.")

	// An operator's comparison needs none of the cluster's rate.
	c.ok("clusters", "update", c.cluster, "--limit", "max_req_per_sec=0", "--yes")
	c.eventually("403", "queues", "list")
	c.exactPart(file).exits(0, "diff -f -", "No changes.")
	scopes := map[any]bool{}
	for _, e := range decode[[]wire.AuditEntry](c, "audit", "--cluster", c.cluster, "--action", "cluster_token_issued") {
		scopes[e.Meta["scope"]] = true
	}
	if len(scopes) != 2 || !scopes[wire.TokenScopeConfiguration] || !scopes[wire.TokenScopeConfigurationRead] {
		t.Errorf("queenctl asked for tokens with the scopes %v", scopes)
	}
}
