//go:build compat

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// Format 11 also splits large pushes, which release_split_test.go covers.

// writeReplay replays a dead letter of one of two groups. The check finds that only this group gets it.
func writeReplay(c *movable) (check func(*movable)) {
	const pop = "/api/v1/pop/queue/replayed?subscriptionMode=all&wait=true&batch=1&consumerGroup="
	c.push(c.t, items("replayed", "p", "dead", 1))
	c.api.get(pop + "billing&autoAck=true")
	job := decode[popAnswer](c.t, c.api.get(pop+"shipping").body).Messages[0]
	c.ack(c.t, []m{ackOf(job, "dlq")}, "shipping")
	c.api.want(200, "POST /api/v1/messages/"+job.PartitionID+"/dead-0/retry", nil)
	c.push(c.t, items("replayed", "p", "next", 1))

	return func(c *movable) {
		c.api.get(pop + "billing").has(`{"messages":[{"offset":2}]}`)
		c.api.get(pop + "shipping").has(`{"messages":[{"offset":1}]}`)
	}
}

// writeHeldIDs pushes a job and a delayed job with dedupUntil. The check finds that they hold their ids after the window.
func writeHeldIDs(s releasedCells, c *movable) (check func(*movable)) {
	push := func(c *movable, id, status string) {
		item := m{"queue": "unique", "transactionId": id, "payload": 1, "dedupUntil": "finished"}
		c.api.do("POST /api/v1/push", m{"items": []m{item}}).shows(c.t, 201, `"status":"`+status+`"`)
	}
	push(c, "waiting", "queued")
	c.api.want(200, "POST "+timersPath, []m{
		{"op": "push", "queue": "unique", "txn": "delayed", "payload": []byte("1"), "delayMs": 86_400_000, "dedupUntil": "finished"},
	})
	for _, db := range s.cells { // as the janitor does after the window
		_, err := db.Exec(c.t.Context(), `DELETE FROM queen.log_txns;
			UPDATE queen.log_partitions SET txns_start = last_offset + 1, oldest_txn_at = NULL`)
		noError(c.t, err)
	}

	return func(c *movable) {
		push(c, "waiting", "duplicate")
		c.api.want(200, "POST /api/v1/queues/unique/jobs/retry", m{"transactionId": "delayed"})
		testkit.Eventually(c.t, testkit.Patience, "the delayed job to hold its id too", func() bool {
			const held = "SELECT count(*) FROM queen.held_ids WHERE tenant_id = $1"
			return c.number("local", held)+c.number("second", held) == 2
		})
	}
}

// writeRetryTurn leaves a due retry and a new job, after a pop that took a retry. The check gets the new job first.
func writeRetryTurn(c *movable) (check func(*movable)) {
	const pop = "/api/v1/pop/queue/turns?wait=true&batch=1"
	c.api.want(200, "POST /api/v1/configure", m{"queue": "turns", "options": m{"unordered": true}})
	c.push(c.t, items("turns", "Default", "m", 2))
	for range 2 {
		job := c.api.get(pop).has(`{"messages":[{"transactionId":"m-0"}]}`)
		c.api.want(200, "POST /api/v1/ack", ackOf(decode[popAnswer](c.t, job.body).Messages[0], "failed"))
	}

	return func(c *movable) {
		c.api.get(pop).has(`{"messages":[{"transactionId":"m-1"}]}`)
		c.api.get(pop).has(`{"messages":[{"transactionId":"m-0","deliveryAttempt":3}]}`)
	}
}

func TestReleasedReplayTargetsAndHeldIDsAreKept(t *testing.T) {
	forReleases(t, 11, func(t *testing.T, rel release) {
		s := startReleasedCells(t, rel)
		c := s.newMovable(t)
		checks := []func(*movable){writeHeldIDs(s, c), writeReplay(c), writeRetryTurn(c)}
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

// The release stores an issuer's settings, the keys that it has fetched, and the usage of a rule that is deleted afterwards.
func TestReleasedIssuersAndRuleNamesAreKept(t *testing.T) {
	forReleases(t, 11, func(t *testing.T, rel release) {
		addr := testkit.FreeAddr(t)
		s, upgrade := upgradable(t, rel, []string{localIssuers}, "--http", addr)
		checkIssuer := writeIssuer(t, s)
		w := newIssuerTenant(t, s)
		w.put(m{"rules": []m{{"name": "checkout", "claim": "sub", "value": "job", "roles": []string{"producer"}}}})
		w.as(w.key, nil).pushOne(201)
		testkit.Eventually(t, testkit.Patience, "the keys to be saved", func() (saved bool) {
			noError(t, s.db.QueryRow(t.Context(), "SELECT EXISTS (SELECT FROM queengate.issuer_keys WHERE issuer = $1)", w.url).Scan(&saved))
			return saved
		})
		w.put(nil)
		w.down.Store(true)

		s.stop(t) // saves the usage
		upgrade()

		checkIssuer(addr)
		usage := w.op.get("/usage?group=month&by=key&op=push&cluster=" + w.cluster.slug)
		usage.has(`{"items":[{"key":"corp/checkout","messages_stored":1}]}`)
		w.as(w.key, nil).awaitPush(201)
	})
}

func TestReleasedSnapshotKeepsItsIssuers(t *testing.T) {
	forReleases(t, 11, func(t *testing.T, rel release) { snapshotKeepsAnIssuer(t, rel.server(), stack.Binary(t)) })
}

const releasedIssuers = `
tenants:
  - slug: acme
    issuers:
      - name: corp
        issuer: https://id.example.com
        audience: [first, second]
        jwks: {keys: [{kty: OKP, crv: Ed25519, kid: k, x: %s}]}
        rules:
          - name: checkout
            claim: sub
            prefix: "service:"
            when: [{claim: [realm_access, roles], value: queues}]
            roles: [producer]
            limits: {max_msgs_per_sec: 10, msgs_burst: 50}
`

func TestReleasedFilesWithIssuersKeepTheirMeaning(t *testing.T) {
	forReleases(t, 11, func(t *testing.T, rel release) {
		s, upgrade := upgradable(t, rel, nil)
		old, today := queenctlOf(t, s, rel.queenctl()), queenctlOf(t, s, buildQueenctl(t))
		file := fmt.Sprintf(releasedIssuers, newSigningKey(t).jwk()["x"])
		wantForFile(t, old, "apply", file, "Applied 2 changes.")
		exported := old("export")
		if !strings.Contains(exported, "checkout") {
			t.Fatalf("the export lacks the issuer:\n%s", exported)
		}

		upgrade()
		wantForFile(t, today, "diff", file, "No changes.")
		wantForFile(t, today, "diff", exported, "No changes.")
	})
}

// The release stores a cell's database id, findings, backlogs and the failure of a webhook.
func TestReleasedStatusIsKept(t *testing.T) {
	forReleases(t, 11, func(t *testing.T, rel release) {
		receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(500) }))
		defer receiver.Close()
		s, upgrade := upgradable(t, rel, []string{quickChecks, "QUEENGATE_WEBHOOKS_NETWORKS=127.0.0.1/32"})
		op, c := s.asOperator(t), s.newCluster(t, `{}`)
		c.push(t, items("orders", "p", "t", 5))
		job := c.pop(t, "orders", "batch=1&wait=true").Messages[0]
		c.ack(t, []m{ackOf(job, "dlq")}, nil)
		hook := "/clusters/demo/webhooks/" + op.want(201, "POST /clusters/demo/webhooks", m{"url": receiver.URL}).text("id")
		op.want(202, "POST "+hook+"/test", nil)
		failingSince := op.awaitText(hook, "failing_since").text("failing_since")
		databaseID := op.awaitText("/cells/local", "database_id").text("database_id")
		op.awaitText("/findings?cluster="+c.slug, "dead_letters")
		op.awaitText("/backlogs?cluster="+c.slug, `"dead_letters":1`)

		s.stack.Up.Stop(t)
		s.exec(t, "SELECT queengate.lead_monitor('another gateway', '1 hour')") // so that no new check replaces the stored one
		upgrade()

		op = s.asOperator(t)
		op.get(hook).has(`{"failing_since":%q,"last_error":"HTTP 500"}`, failingSince)
		op.get("/cells/local").has(`{"database_id":%q}`, databaseID)
		op.get("/findings?cluster=" + c.slug).has(`{"items":[{"kind":"dead_letters","queue":"orders"}]}`)
		op.get("/backlogs?cluster=" + c.slug).has(`{"items":[{"queue":"orders","pending":4,"dead_letters":1}]}`)
		c.asTenant(t).awaitPush(201)
	})
}

// The release counts refused pushes. A preview adds their deliveries, without which the delivery limit would suffice.
func TestReleasedRefusedPushesAreKept(t *testing.T) {
	forReleases(t, 11, func(t *testing.T, rel release) {
		s, upgrade := upgradable(t, rel, nil)
		op := s.asOperator(t)
		const admitted = 3 * trafficBatch
		_, slug, queues := op.newLimitedTenant(m{"max_msgs_per_sec": noRefill, "msgs_burst": admitted})
		plan, _, _ := op.newLimitedTenant(m{"max_delivery_per_sec": noRefill, "delivery_burst": admitted + trafficBatch})
		refused, _ := queues.runTraffic(1, make([]time.Duration, trafficPushes))

		s.stop(t) // saves the counts and the demand
		upgrade()

		op = s.asOperator(t)
		if got := op.limitLevel(slug, "msgs").Refused; got == 0 || got != int64(refused) {
			t.Errorf("got %d refusals, want %d", got, refused)
		}
		if impacts := op.previewCluster(slug, m{"plan": plan}); impacts["delivery"].Refused == 0 {
			t.Errorf("the preview lacks the deliveries of the refused pushes: %+v", impacts)
		}
	})
}
