package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/cmd/queenctl/internal/manifest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

// config is with for a configuration, in which $ stands for the name of the test's cluster.
func (c *cli) config(text string) *cli { return c.with(strings.ReplaceAll(text, "$", c.cluster)) }

// part is config for the fields of the test's cluster. It ignores the objects that it does not list.
func (c *cli) part(fields string) *cli {
	return c.config("clusters: [{slug: $, ignore_unlisted: [queues, schedules, keys], " + fields + "}]")
}

// onPro begins the fields of a part that has settings of the cluster.
const onPro = "tenant: $, plan: pro, "

func (c *cli) secretsFile() string { return filepath.Join(c.t.TempDir(), "secrets") }

// asTenant returns a cli that has only a new API key.
func (c *cli) asTenant(keyFlags ...string) *cli {
	c.t.Helper()
	ci := offlineCLI(c.t)
	ci.cluster, ci.env["QUEENCTL_URL"] = c.cluster, stack.Shared(c.t).Up.Credentials.GatewayURL
	ci.env["QUEENCTL_KEY"] = c.ok(append([]string{"keys", "create", c.cluster, "ci"}, keyFlags...)...)
	ci.eventually("NAME", "keys", "list", c.cluster)
	return ci
}

// keysNamed returns the cluster's keys with this name. The search alone also matches their random public ids.
func (c *cli) keysNamed(name string) []wire.APIKey {
	c.t.Helper()
	found := decode[[]wire.APIKey](c, "keys", "list", c.cluster, "--search", name)
	return slices.DeleteFunc(found, func(k wire.APIKey) bool { return k.Name != name })
}

// converges applies standard input, after which a diff must find nothing.
func (c *cli) converges(flags ...string) {
	c.t.Helper()
	c.ok(append([]string{"apply", "-f", "-", "--secrets-file", c.secretsFile()}, flags...)...)
	c.prints("No changes.", "diff", "-f", "-", "--exit-code=false")
}

// everyKind spells many values otherwise than the server does.
const everyKind = `
plans:
  - {code: $, limits: {max_queues: 5, max_batch_items: 100}, features: {kv: true}}
tenants:
  - {slug: new-$, name: Acme ` + "👩\u200d💻" + `, time_zone: europe/paris, external_id: 007}
clusters:
  - slug: new-$
    tenant: new-$
    plan: $
    overrides: {max_retained_bytes: 1024MiB, max_msgs_per_sec: 10, max_queues: unlimited}
    modes: {msgs: shadow}
    cors_origins: ["HTTPS://B.example:443/", https://a.example]
    queues:
      - &jobs {name: mail, unordered: yes, maxBatch: 010, rateLimit: 100/15m, leaseTime: 120, retryBackoffMs: 1.5s, completedRetentionSeconds: 1h}
      - {<<: *jobs, name: "null", deadLetterQueue: false, retentionSinkHold: archive, retentionSinkHoldMaxSeconds: 1d}
      - name: "a/b\u00a0: c"
    schedules:
      - {name: yearly, queue: mail, cron: "@yearly", payload: {z: 12345678901234567890123, day: 2030-01-01, a: [1.50, "1e999", <b>, null], "<<": "no"}}
      - {name: empty, queue: mail, cron: 0  0 1 1 *, timezone: Europe/Berlin, paused: true, payload: null}
    keys:
      - name: web
        scopes: [read, produce]
        only: {produce: [mail, "a, b", "*"]}
        limits: {max_req_per_sec: 50, req_burst: default}
        allowed_cidrs: [127.0.0.1, "::1"]
        expires_at: 2099-01-01T01:00:00+01:00
`

func TestApplyConvergesAndExports(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	file, cluster := c.config(everyKind), "new-"+c.cluster
	if _, stderr, status := file.run("diff", "-f", "-"); status != exitDiffers {
		t.Fatalf("diff exited with %d: %s", status, stderr)
	}
	c.fails("not found", "plans", "export", c.cluster)
	secrets := c.secretsFile()
	file.ok("apply", "-f", "-", "--secrets-file", secrets)
	var web manifest.Change
	if saved, err := os.ReadFile(secrets); err != nil || json.Unmarshal(saved, &web) != nil {
		t.Fatalf("cannot read the secret from %q: %v", saved, err)
	}
	c.eventually("1 queued", "push", "mail", "1", "--key", web.Secret)
	file.prints("No changes.", "apply", "-f", "-")
	c.ok("keys", "rotate", cluster, web.PublicID)
	file.prints("No changes.", "diff", "-f", "-")

	admin := c.ok("keys", "create", cluster, "web", "--scopes", "admin,read:payload")
	file.exits(exitDiffers, "diff -f -", "line 21: key web: several keys have this name")
	c.eventually(`{"z":12345678901234567890123,"day":"2030-01-01","a":[1.50,"1e999","<b>",null],"<<":"no"}`, "schedules", "get", "yearly", "--key", admin)
	c.ok("schedules", "set", "escapes", "mail", "@yearly", `"\ud83d\ude00 \/ \u0085\u007f"`, "--key", admin)
	exported := c.ok("export", "--cluster", cluster)
	if strings.Contains(exported, "qk_") || !contains(exported, "maxBatch: 10 maxLeases: 0 rateLimit: 100/15m leaseTime: 2m") {
		t.Errorf("unexpected export:\n%s", exported)
	}
	c.with(exported).prints("No changes.", "apply", "-f", "-")
	c.with(c.ok("export", "--cluster", cluster, "--json")).prints("No changes.", "apply", "-f", "-")

	c.ok("queues", "configure", "mail", "--retry-limit", "9", "--key", admin)
	c.with(exported).prints("/mail retryLimit 9 -> 3", "apply", "-f", "-", "--yes")
	const entry = "clusters: [{slug: new-$, ignore_unlisted: [queues, schedules, keys], "
	c.config(entry + "keys: [{name: web, scopes: [read], public_id: AAAAAAAA, expires_at: 2020-01-01}]}]").converges()
	c.ok("clusters", "set-status", cluster, "suspended")
	c.with(exported).eventually("cannot reconcile cluster "+cluster, "apply", "-f", "-")
}

func TestApplyPrintsNoSecretWithoutATerminal(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	file := c.part("queues: [{name: q}], keys: [{name: web, scopes: [produce]}]")
	file.exits(exitFailure, "apply -f - --yes", "secret of key $/web", "--secrets-file")
	file.exits(exitFailure, "apply -f - --json", "--secrets-file")
	file.exits(exitDiffers, "diff -f -", "+ queue $/q", "+ key $/web")
	file.converges()
	file.exits(0, "apply -f -", "No changes.")
}

func TestApplyRefusesAFileThatOmitsAValueWhichIsSet(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	const file = `tenants: [{slug: $%s}]
clusters:
  - {slug: $, tenant: $, plan: pro%s, ignore_unlisted: [keys],
     queues: [{name: a.b%s}],
     schedules: [{name: s, queue: a.b, cron: "@yearly", payload: 1%s}],
     keys: [{name: k, scopes: [produce]%s}]}`
	first := fmt.Sprintf(file, "", "", "", "", "")
	c.config(first).converges()
	c.config(fmt.Sprintf(file, ", name: Acme", ", spread: 2", ", retentionSeconds: 1h, encryptionEnabled: true", ", paused: true",
		", only: {produce: [a]}")).converges("--yes")

	withPlan := c.config(first + "\nplans: [{code: $}]")
	for _, command := range []string{"diff -f -", "apply -f - --yes"} {
		withPlan.exits(exitFailure, command, "line 1: tenant $: omits name: Acme", "line 3: cluster $: omits spread: 2",
			"line 4: queue a.b: omits retentionSeconds: 1h", "line 5: schedule s: omits paused: true",
			`line 6: key k: omits only: {"produce":["a"]}`, "'exact: true'")
	}
	c.fails("not found", "plans", "export", c.cluster)
	c.config(exactHeader + first).converges("--yes")
	c.prints("retentionSeconds 0", "queues", "get", "a.b")
}

func TestAFileThatOmitsEncryptionNeitherEndsNorPreventsIt(t *testing.T) {
	t.Parallel()
	for _, header := range []string{"", exactHeader} {
		c := newCLI(t)
		file := func(queues string) *cli {
			return c.config(header + "clusters: [{slug: $, ignore_unlisted: [keys, queues], queues: [" + queues + "]}]")
		}
		file("{name: older}, {name: payments, encryptionEnabled: true}").converges()
		file("{name: older}, {name: payments, retryLimit: 9}, {name: newer}, {name: public, encryptionEnabled: false}").converges()
		for queue, encrypted := range map[string]bool{"older": false, "payments": true, "newer": true, "public": false} {
			c.prints(fmt.Sprint("encryptionEnabled ", encrypted), "queues", "get", queue)
		}
	}
}

func TestApplyFailsWhileARevertedScheduleOrKeyExists(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	file := func(lists string) *cli { return c.config("clusters: [{slug: $, " + lists + "}]") }
	const (
		queue = "queues: [{name: q}]"
		keys  = ", keys: [{name: tests, scopes: [produce, consume, read, admin]}"
	)
	file(`queues: [{name: q}, {name: r}], schedules: [{name: s, queue: q, cron: "@yearly", payload: 1}]` +
		keys + ", {name: web, scopes: [read]}]").converges()
	file(queue+keys+"]").exits(exitFailure, "apply -f -", "? queue $/r", "cannot reconcile schedule $/s, key $/web")
	c.ok("schedules", "delete", "s", "--yes")
	file(queue).exits(exitDiffers, "diff -f -", "? queue $/r")
	file(queue).exits(0, "apply -f -", "? queue $/r")
	c.ok("queues", "get", "r")
}

func TestApplyNoticesTheRevertOfAWholeListOfKeys(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	ci := c.asTenant("--scopes", "admin,keys,produce")
	const file = "clusters: [{slug: $, queues: [{name: q}]%s}]"
	first := fmt.Sprintf(file, "")
	ci.config(first).converges() // the keys that others have created are no drift
	ci.part("keys: [{name: web, scopes: [produce]}]").converges()

	ci.config(first).exits(exitFailure, "apply -f -", "cannot reconcile key $/web")
	ci.config(first).exits(0, "diff -f - --skip keys", "No changes.")
	ci.config(fmt.Sprintf(file, ", ignore_unlisted: [keys]")).exits(0, "diff -f -", "No changes.")
	web := ci.keysNamed("web")[0].PublicID
	ci.ok("keys", "revoke", c.cluster, web, "--yes")
	ci.config(first).exits(0, "diff -f -", "No changes.")

	ci.env["QUEENCTL_KEY"] = c.ok("keys", "create", c.cluster, "queues-only", "--scopes", "admin")
	ci.config(first).eventually("No changes.", "diff", "-f", "-")
}

func TestDiffPrintsNoPayloadWithoutATerminal(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	const schedule = `schedules: [{name: s, queue: q, cron: "@yearly", payload: {token: secret-%d}}]`
	for version := range 2 {
		for _, command := range []string{"diff --exit-code=false", "diff --exit-code=false --json", "apply --yes"} {
			out := c.part(fmt.Sprintf(schedule, version)).ok(append(strings.Fields(command), "-f", "-")...)
			if strings.Contains(out, "secret-") || !strings.Contains(out, "(20 bytes)") {
				t.Errorf("%s printed %s, want only the payload's size", command, out)
			}
		}
	}
	c.prints("secret-1", "export", "--cluster", c.cluster)
}

// The period of each queue is stored, but switched off.
func TestSettingARetentionPeriodActivatesNoOther(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	for _, queue := range []string{"flag", "file"} {
		c.post("/api/v1/configure", `{"queue": "`+queue+`", "options": {"retentionSeconds": 1}}`)
		c.prints("retentionSeconds 0", "queues", "get", queue)
	}
	for _, options := range []string{"", ", retentionEnabled: true", ", retentionEnabled: false, retentionSeconds: 1s"} {
		c.part("queues: [{name: file"+options+"}]").exits(0, "diff -f -", "No changes.")
	}
	c.part("queues: [{name: file, retentionSeconds: 1s}]").exits(exitDiffers, "diff -f -", "deletes messages by retentionSeconds 1s")

	c.ok("queues", "configure", "flag", "--completed-retention", "1h")
	c.part("queues: [{name: file, completedRetentionSeconds: 1h}]").converges("--yes")
	for _, queue := range []string{"flag", "file"} {
		c.prints("completedRetentionSeconds 3600", "queues", "get", queue)
		c.prints("retentionEnabled true retentionSeconds 0", "queues", "get", queue)
	}
}

func TestApplyChangesARateLimit(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.part("queues: [{name: q, unordered: true}]").converges()
	unlimited := c.with(c.ok("export", "--cluster", c.cluster))
	c.part("queues: [{name: q, unordered: true, rateLimit: 10/s}]").prints(`rateLimit "" -> 10/s`, "apply", "-f", "-", "--yes")
	c.prints("rateLimit 10/s", "queues", "get", "q")
	c.part("queues: [{name: q, unordered: true, rateLimit: 10/second}]").prints("No changes", "apply", "-f", "-")
	unlimited.prints(`rateLimit 10/s -> ""`, "apply", "-f", "-", "--yes")
	c.prints(`"rateLimit": ""`, "queues", "get", "q", "--json")
}

func TestApplyGivesACompactTopicNoRetention(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.part("queues: [{name: $}]").converges()
	db, err := pgx.Connect(t.Context(), stack.Shared(t).Up.Credentials.PostgresDSN)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close(t.Context())
	if _, err := db.Exec(t.Context(), "UPDATE queen.queues SET cleanup_policy = 'compact' WHERE name = $1", c.cluster); err != nil {
		t.Fatal(err)
	}
	c.part(onPro + "overrides: {default_completed_retention_seconds: 1h, max_retention_seconds: 1d}, " +
		"unbounded_retention: ceiling, queues: [{name: $, leaseTime: 7}]").converges("--yes")
	c.with(c.ok("export", "--cluster", c.cluster)).prints("No changes", "apply", "-f", "-")
	c.prints("cleanupPolicy compact", "queues", "get", c.cluster)
	for _, option := range []string{"retentionSeconds", "maxWaitTimeSeconds"} {
		c.part("queues: [{name: $, leaseTime: 7, "+option+": 1h}]").exits(exitFailure, "apply -f -", "cleanup.policy=compact")
	}
}

func TestApplyFindsBlockedOptionsFirst(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.ok("push", "prices", "1")
	sdk, err := c.app(nil, nil, nil).data()
	if err != nil {
		t.Fatal(err)
	}
	defer sdk.Close()
	_, popErr := sdk.Pop(t.Context(), "prices", client.PopOptions{Group: "ticker", SubscriptionMode: client.FromNew, Conflation: true})
	_, streamErr := sdk.RegisterStream(t.Context(), wire.StreamRegistration{Name: "totals", SourceQueue: "sales", ConfigHash: "1"})
	if err := errors.Join(popErr, streamErr); err != nil {
		t.Fatal(err)
	}
	file := func(queue string) *cli {
		return c.exactPart("queues: [{name: " + queue + ", encryptionEnabled: true,\n unordered: true}]")
	}
	file("prices").exits(exitFailure, "apply -f - --yes", "line 4: queue prices: unordered: does not work with conflation")
	file("sales").exits(exitFailure, "apply -f - --yes", "line 4: queue sales: unordered: does not work with streams")
	c.prints("encryptionEnabled false", "queues", "get", "prices")
	if _, err := sdk.DeleteStream(t.Context(), "totals"); err != nil {
		t.Fatal(err)
	}
	file("sales").ok("apply", "-f", "-", "--yes")
	c.prints("unordered true", "queues", "get", "sales")
}

func TestOmittedFeaturesAndSeveralPlanFiles(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.config("plans: [{code: $, features: {kv: true}}]\nclusters: [{slug: $, tenant: $, plan: $}]").converges("--yes")
	bare, loss := c.config("plans: [{code: $}]"), "switches off kv, so such requests get 403 on "+c.cluster
	bare.fails(loss, "apply", "-f", "-")
	other := c.file("plans: [{code: other-" + c.cluster + "}]")
	_, stderr, status := bare.run("plans", "apply", "-f", "-", "-f", other, "-f", other)
	if status != 0 || !contains(stderr, loss) || !contains(stderr, "is in several files") || !contains(stderr, "Applied 2 plans") {
		t.Errorf("status %d: %s", status, stderr)
	}
}

func TestOmittedModesAreWarnedOf(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	for command, want := range map[string]int{"plans diff": 0, "diff": 3, "plans apply": 0, "apply": 0} {
		c.config("plans: [{code: $, modes: {msgs: shadow, req: shadow}}]\nclusters: [{slug: $, tenant: $, plan: $}]").converges("--yes")
		_, stderr, status := c.config("plans: [{code: $, modes: {req: enforce}}]").run(append(strings.Fields(command), "-f", "-", "-y")...)
		if status != want || !contains(stderr, "enforces the limit msgs on "+c.cluster) || contains(stderr, "the limit req") {
			t.Errorf("%s: status %d: %s", command, status, stderr)
		}
	}
}
