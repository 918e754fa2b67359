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

func (c *cli) changes() []manifest.Change {
	c.t.Helper()
	return decode[[]manifest.Change](c, "diff", "-f", "-", "--exit-code=false")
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
