//go:build system

package main

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/migrations"
)

// outgrown has what the server would refuse to create today: an inactive plan, queues and schedules from before a downgrade,
// a cluster outside its plan's class of cell, and two keys of one name.
const outgrown = `
plans:
  - {code: legacy, active: false, unbounded_retention: refuse, limits: {max_queues: 1, max_schedules: 0, max_retention_seconds: 1d}}
  - {code: free, active: false}
tenants: [{slug: acme, time_zone: Asia/Tokyo}]
clusters:
  - slug: downgraded
    tenant: acme
    plan: pro
    modes: {msgs: shadow}
    queues: [{name: a.b, retentionSeconds: 20d}, {name: forever}, {name: off, retentionEnabled: false, retentionSeconds: 1h}]
    schedules: [{name: s, queue: a.b, cron: "@yearly", paused: true, payload: "😀"}]
    keys: [{name: twin, scopes: [read]}]
  - {slug: on-free, tenant: acme, plan: free}
  - {slug: on-legacy, tenant: acme, plan: legacy}
`

func TestEveryExportAppliesToAnEmptyInstallation(t *testing.T) {
	t.Parallel()
	install := func(t *testing.T) *cli {
		c := offlineCLI(t)
		c.ok("context", "import", stack.Start(t, stack.Options{}).Dir)
		return c
	}
	source := install(t)
	source.with(outgrown).converges("--yes")
	source.with("plans: [{code: small, unbounded_retention: ceiling, "+
		"limits: {max_queues: 1, max_schedules: 0, max_retention_seconds: 1d}}]\n"+
		"clusters: [{slug: downgraded, tenant: acme, plan: small, modes: {msgs: shadow}}]").ok("apply", "-f", "-", "--yes")
	source.ok("keys", "create", "downgraded", "twin", "--scopes", "produce")
	source.ok("clusters", "create", "large", "--tenant", "acme", "--plan", "dedicated-s", "--cell", "local")

	publicID := regexp.MustCompile(`public_id: \S+`)
	state := func(c *cli) string { return publicID.ReplaceAllString(c.ok("export"), "") }
	for _, flags := range []string{"", "--exact --json"} {
		file := source.ok(append([]string{"export"}, strings.Fields(flags)...)...)
		source.with(file).exits(0, "diff -f -", "No changes.")
		t.Run("export "+flags, func(t *testing.T) {
			target := install(t)
			target.with(file).converges("--yes")
			if diff := cmp.Diff(state(source), state(target)); diff != "" {
				t.Errorf("the installations differ (-source +target):\n%s", diff)
			}
		})
	}
}

func TestUnreachableCellLeavesTheOthers(t *testing.T) {
	t.Parallel()
	s, c := stack.Start(t, stack.Options{}), offlineCLI(t)
	c.ok("context", "import", s.Dir)
	broker := s.NewBroker(t, "spare", pgtest.DSN(t, migrations.Broker))
	stack.StartServers(t, broker)
	c.ok("cells", "create", "spare", "--brokers", "http://"+broker.Addr)
	file := exactHeader + "tenants: [{slug: acme}]\nclusters:\n"
	for i, cell := range []string{"spare", "local"} {
		file += fmt.Sprintf("- {slug: c%d, tenant: acme, plan: pro, cell: %s, queues: [{name: q, retryLimit: 5}]}\n", i, cell)
	}
	c.with(file).converges()
	broker.Kill()
	c.with(strings.ReplaceAll(file, "retryLimit: 5", "retryLimit: 6")).exits(exitFailure, "apply -f -", "! cluster c0", "Applied 1 change.")
	c.exits(exitFailure, "export --exact", "slug: c0 tenant: acme plan: pro ignore_unlisted: [queues]", "retryLimit: 6", "the export is incomplete")
}
