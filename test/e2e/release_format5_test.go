//go:build compat

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The release stores readers, crash suspects, cancels and job states. They survive an export and an upgrade.
func TestReleasedReadersAndJobsAreKept(t *testing.T) {
	forReleases(t, 5, func(t *testing.T, rel release) {
		s := startReleasedCells(t, rel)
		c := s.newMovable(t)
		checks := []func(*movable){writeReaders(c), writeSuspects(c), writeJobStates(c)}
		if rel.format() >= 6 {
			checks = append(checks, writeRateLimit(c), writeDelayedJob(c))
		}
		if rel.format() >= 7 {
			checks = append(checks, writePacedLimit(c), writeHold(c), writeEpochs(s, c))
		}
		imported := s.exportToToday(rel, c)
		s.upgrade()
		for _, c := range []*movable{imported, c} {
			c.api.awaitStatus(200, listQueues)
			for _, check := range checks {
				check(c)
			}
		}
	})
}

// writeReaders leaves two readers without a cursor: the default group has polled a missing queue, and a Kafka group has only
// subscribed. The check expects each to keep a message pending that another group has finished.
func writeReaders(c *movable) (check func(*movable)) {
	t := c.t
	c.api.want(204, "GET /api/v1/pop/queue/polled", nil)
	k := newKafkaCluster(t, c.cluster)
	defer k.client.Close()
	k.create("subscribed", 1)
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{"subscribed"}}
	k.wantCode("join", kafkaRequest[*kmsg.JoinGroupResponse](k, k.client, &kmsg.JoinGroupRequest{
		Group: "members", InstanceID: new("pod"), SessionTimeoutMillis: 300_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}},
	}).ErrorCode, nil)

	return func(c *movable) {
		for queue, pending := range map[string]int{"polled": 1, "subscribed": 1, "other": 0} {
			c.push(t, items(queue, "Default", "m", 1))
			c.api.get("/api/v1/pop/queue/" + queue + "?consumerGroup=fast&subscriptionMode=all&wait=true&autoAck=true")
			c.api.get("/api/v1/resources/queues/"+queue).has(`{"totals":{"pending":%d}}`, pending)
		}
	}
}

// writeSuspects lets four leases of each of two messages expire, after which only one of them may run at a time.
func writeSuspects(c *movable) (check func(*movable)) {
	const pop = "GET /api/v1/pop/queue/crashing/partition/%s?wait=true&timeout=%d&leaseSeconds=%d"
	lease := func(c *movable, partition string, attempt, seconds int) message {
		r := c.api.want(200, fmt.Sprintf(pop, partition, 50_000, seconds), nil).has(`{"messages":[{"deliveryAttempt":%d}]}`, attempt)
		return decode[popAnswer](c.t, r.body).Messages[0]
	}
	for _, partition := range []string{"running", "waiting"} {
		c.push(c.t, items("crashing", partition, "m", 1))
		for attempt := 1; attempt <= 4; attempt++ {
			lease(c, partition, attempt, 1)
		}
	}
	running := lease(c, "running", 5, 3600)
	wantWaiting := func(c *movable) { c.api.want(204, fmt.Sprintf(pop, "waiting", 200, 60), nil) }
	wantWaiting(c)

	return func(c *movable) {
		wantWaiting(c)
		c.api.want(200, "POST /api/v1/ack", ackOf(running, "completed")).shows(c.t, 200, `"success":true`)
		lease(c, "waiting", 5, 60)
	}
}

// writeJobStates leaves a job in each state. The check runs the waiting ones.
func writeJobStates(c *movable) (check func(*movable)) {
	t := c.t
	states := []string{"replayed", "dead", "retrying", "completed", "running", "cancelled", "waiting"}
	c.api.want(200, "POST /api/v1/configure", m{"queue": "jobs", "options": m{"unordered": true, "retryBackoffMs": 3_600_000, "leaseTime": 3600}})
	c.push(t, items("jobs", "Default", "job", len(states)))
	finish := func(status string) {
		ack := ackOf(c.pop(t, "jobs", "wait=true").Messages[0], status)
		ack["error"] = "SMTP timeout"
		c.ack(t, []m{ack}, nil)
	}
	finish("dlq")
	c.api.want(200, "POST /api/v1/dlq/"+decode[popAnswer](t, c.api.get("/api/v1/dlq?queue=jobs").body).Messages[0].ID+"/replay", nil)
	finish("dlq")
	finish("failed")
	finish("completed")
	c.pop(t, "jobs", "wait=true")
	c.api.want(200, "POST /api/v1/queues/jobs/jobs/cancel", m{"transactionId": "job-5"})

	return func(c *movable) {
		const search, next = "/api/v1/messages/search?queue=jobs&q=job-", "/api/v1/pop/queue/jobs?wait=true&autoAck=true"
		for i, state := range states {
			c.api.get(fmt.Sprint(search, i)).has(`{"matches":[{"state":%q}]}`, state)
		}
		c.api.get(search + "0").has(`{"matches":[{"lastError":"SMTP timeout","replay":{"copy":{"offset":7,"state":"waiting"}}}]}`)
		c.api.get("/api/v1/jobs?queue=jobs&state=retrying").has(`{"counts":{"waiting":2,"running":1,"retrying":1,"dead":1},
			"jobs":[{"attempts":1,"failures":1,"lastError":"SMTP timeout"}]}`)
		c.api.get(next).has(`{"messages":[{"offset":6}]}`)
		c.api.get(next).has(`{"messages":[{"offset":7}]}`)
		c.api.want(200, "POST /api/v1/queues/jobs/jobs/retry-all", m{}).has(`{"retried":1}`)
		c.api.get(next).has(`{"messages":[{"offset":2,"deliveryAttempt":2}]}`)
	}
}

const releasedConfiguration = `
plans:
  - code: team
    limits: {max_queues: 50, max_retained_bytes: 20GiB, default_completed_retention_seconds: 2d}
    features: {kv: true, timers: true}
tenants:
  - {slug: acme, name: Acme Ltd}
clusters:
  - slug: acme-prod
    tenant: acme
    plan: team
    overrides: {max_queues: 60}
    queues:
      - {name: mail, unordered: true, retryBackoffMs: 5s, completedRetentionSeconds: 1d}
      - {name: events}
    schedules:
      - {name: digest, queue: mail, cron: "0 7 L * *", timezone: Europe/Berlin, payload: {template: digest}}
    keys:
      - {name: ci, scopes: [admin, keys]}
      - {name: website, scopes: [produce], only: {produce: [mail]}}
`

// queenctlOf returns a function that runs a queenctl as the operator of s, and returns its output.
func queenctlOf(t *testing.T, s *system, program string) func(args ...string) string {
	contexts := filepath.Join(t.TempDir(), "contexts.yaml")
	return func(args ...string) string {
		login := s.proc.Credentials
		command := []string{
			"QUEENCTL_URL=" + login.GatewayURL, "QUEENCTL_OPERATOR_KEY=" + login.OperatorKey, "QUEENCTL_CONFIG=" + contexts, program,
		}
		return commandOutput(t, "env", append(command, args...)...)
	}
}

func buildQueenctl(t *testing.T) string {
	program := filepath.Join(t.TempDir(), "queenctl")
	commandOutput(t, "go", "build", "-ldflags=-s", "-o", program, "../../cmd/queenctl")
	return program
}

// wantForFile runs a command of queenctl on a file with this text.
func wantForFile(t *testing.T, queenctl func(...string) string, command, text, want string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "configuration.yaml")
	noError(t, os.WriteFile(file, []byte(text), 0o600))
	args := []string{command, "-f", file}
	if command == "apply" {
		args = append(args, "--secrets-file", file+".secrets")
	}
	if out := queenctl(args...); !strings.Contains(out, want) {
		t.Fatalf("%s printed %q, want %q", command, out, want)
	}
}

var renamedConfiguration = strings.NewReplacer("acme", "other", "team", "other").Replace(releasedConfiguration)

// After an upgrade, queenctl finds no drift in a file that the release applied or exported.
func TestReleasedConfigurationFilesKeepTheirMeaning(t *testing.T) {
	forReleases(t, 5, func(t *testing.T, rel release) {
		s, upgrade := upgradable(t, rel, nil)
		old, today := queenctlOf(t, s, rel.queenctl()), queenctlOf(t, s, buildQueenctl(t))
		wantForFile(t, old, "apply", releasedConfiguration, "Applied 8 changes.")
		exported := old("export")

		upgrade()
		wantForFile(t, today, "diff", releasedConfiguration, "No changes.")
		wantForFile(t, today, "diff", exported, "No changes.")
		wantForFile(t, today, "apply", renamedConfiguration, "Applied 8 changes.")
	})
}

// Each release's queenctl works with the other's server, and both create the same objects from a file.
func TestReleasedAndCurrentQueenctlAgree(t *testing.T) {
	rel := lastRelease(t)
	s, upgrade := upgradable(t, rel, nil)
	old, today := queenctlOf(t, s, rel.queenctl()), queenctlOf(t, s, buildQueenctl(t))
	wantForFile(t, today, "apply", releasedConfiguration, "Applied 8 changes.")
	wantForFile(t, old, "diff", releasedConfiguration, "No changes.")
	const exact = "exact: true\nclusters: [{slug: acme-prod, ignore_unlisted: [queues, schedules, keys], " +
		"queues: [{name: a.b}], keys: [{name: k, scopes: [read]}]}]"
	wantForFile(t, today, "apply", exact, "Applied 2 changes.")
	exported := old("export")

	upgrade()
	wantForFile(t, old, "diff", exported, "No changes.")
	wantForFile(t, old, "apply", renamedConfiguration, "Applied 8 changes.")
	wantForFile(t, today, "diff", renamedConfiguration, "No changes.")
}
