//go:build compat

package e2e

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/emersion/go-smtp"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// writeRateLimit uses two of a day's three deliveries. The check gets the third, and no fourth.
func writeRateLimit(c *movable) (check func(*movable)) {
	const pop = "/api/v1/pop/queue/limited?wait=true&autoAck=true&batch=1"
	c.api.want(200, "POST /api/v1/configure", m{"queue": "limited", "options": m{"unordered": true, "rateLimit": "3/d"}})
	c.push(c.t, items("limited", "Default", "m", 4))
	c.api.get(pop)
	c.api.get(pop)

	return func(c *movable) {
		c.api.get(pop).has(`{"messages":[{"offset":2}]}`)
		c.api.want(204, "GET "+pop+"&timeout=200", nil)
		c.api.get("/api/v1/jobs?queue=limited").has(`{"waitingFor":[{"reason":"rateLimit","limit":"3/d"}]}`)
	}
}

// writeDelayedJob delays a job by a day. The check repeats the push, and then runs the job early.
func writeDelayedJob(c *movable) (check func(*movable)) {
	push := m{"operations": []m{{"op": "push", "queue": "later", "txn": "reminder", "payload": []byte(`{"user":18}`), "delayMs": 86_400_000}}}
	c.api.want(200, "POST /api/v1/configure", m{"queue": "later", "options": m{"unordered": true}})
	c.api.do("POST /api/v1/timers", push).shows(c.t, 200, `"status":"scheduled"`)

	return func(c *movable) {
		c.api.do("POST /api/v1/timers", push).shows(c.t, 200, `"status":"duplicate"`)
		c.api.get("/api/v1/jobs?queue=later&state=delayed").has(`{"counts":{"delayed":1}}`)
		c.api.want(200, "POST /api/v1/queues/later/jobs/retry", m{"transactionId": "reminder"})
		c.api.get("/api/v1/pop/queue/later?wait=true&autoAck=true").has(`{"messages":[{"transactionId":"reminder","data":{"user":18}}]}`)
	}
}

// The release is killed with a running job, a scheduled deletion, an open finding and an unsent email about it. Today's
// program takes over after an outage that is longer than the job's lease.
func TestReleasedHeartbeatsOwnersAndNotificationsAreKept(t *testing.T) {
	forReleases(t, 6, func(t *testing.T, rel release) {
		mailPort, err := net.Listen("tcp", "127.0.0.1:0") // served only after the upgrade
		noError(t, err)
		defer mailPort.Close()
		s, upgrade := upgradable(t, rel, []string{
			"QUEENGATE_WEBHOOKS_CHECK_INTERVAL=200ms", "QUEENGATE_LOGIN_PUBLIC_URL=https://queues.example", "QUEENGATE_SMTP_ADDR=" + mailPort.Addr().String(),
			"QUEENGATE_SMTP_FROM=queues@example.com", "QUEENGATE_SMTP_USERNAME=queengate", "QUEENGATE_SMTP_PASSWORD=secret", "QUEENGATE_SMTP_TLS=off",
		})
		op := s.asOperator(t)
		failing, leaving := op.newOwnedTenant(), op.newOwnedTenant()
		lease := func(o ownedTenant) message {
			o.queues.pushOne(201)
			return decode[popAnswer](t, o.queues.get("/api/v1/pop/queue/orders?wait=true&leaseSeconds=3600").body).Messages[0]
		}
		running := lease(leaving)
		leaving.owner.want(200, "PATCH /api/console/notifications", m{"problems": false, "billing": false})
		leaving.deleteCluster(leaving.slug)
		failing.queues.want(200, "POST /api/v1/configure", m{"queue": "orders", "options": m{"unordered": true, "retryBackoffMs": 3_600_000}})
		failing.queues.want(200, "POST /api/v1/ack", ackOf(lease(failing), "failed"))
		testkit.Eventually(t, testkit.Patience, "the release to attempt the email", func() (attempted bool) {
			noError(t, s.db.QueryRow(t.Context(), "SELECT EXISTS (SELECT FROM queengate.mailboxes WHERE email = $1)", failing.email).Scan(&attempted))
			return attempted
		})

		s.proc.Kill()
		s.exec(t, `SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'queengate-%';
			UPDATE queen.heartbeat SET written_at = written_at - interval '2 hours';
			UPDATE queen.log_consumers SET lease_expires_at = lease_expires_at - interval '2 hours';
			UPDATE queengate.mailboxes SET due_at = due_at - interval '2 hours'`)
		inbox := make(chan string, 16)
		server := smtp.NewServer(smtp.BackendFunc(func(c *smtp.Conn) (smtp.Session, error) { return &mailSession{conn: c, inbox: inbox}, nil }))
		server.AllowInsecureAuth = true
		go func() { _ = server.Serve(mailPort) }() // it ends when the server is closed
		defer server.Close()
		upgrade()

		leaving.queues.awaitStatus(200, listQueues)
		leaving.queues.want(204, "GET /api/v1/pop/queue/orders?wait=true&timeout=200", nil)
		leaving.queues.do("POST /api/v1/ack", ackOf(running, "completed")).shows(t, 200, `"success":true`)

		owner := leaving.owner.with(header("Origin", s.proc.Credentials.GatewayURL))
		owner.get("/api/console/notifications").has(`{"problems":false,"billing":false}`)
		leaving.queues.pushOne(403)
		owner.want(200, "DELETE "+ownClusters+"/"+leaving.slug+"/deletion", nil)
		leaving.queues.awaitPush(201)

		wantMail := func(text string) {
			t.Helper()
			select {
			case got := <-inbox:
				if !strings.HasPrefix(got, failing.email) || strings.Count(got, text) != 1 {
					t.Fatalf("want one %q for %s, got:\n%s", text, failing.email, got)
				}
			case <-time.After(testkit.Patience):
				t.Fatalf("no email says %q", text)
			}
		}
		wantMail("Jobs in orders are failing")
		failing.queues.want(200, "DELETE /api/v1/resources/queues/orders", nil)
		wantMail("Jobs in orders are no longer failing")
	})
}

func TestReleasedGatewayTakesTurnsWithTheMonitor(t *testing.T) {
	rel := lastRelease(t)
	s := start(t, stack.Options{Env: []string{"QUEENGATE_WEBHOOKS_CHECK_INTERVAL=100ms"}})
	old := s.stack.NewGateway(t)
	old.Binary = rel.server()
	stack.StartServers(t, old)
	c := s.newCluster(t, `{}`)
	// Only the delivery log is read. A private address is never called, so the webhook may come to count as failing.
	s.asOperator(t).want(201, "POST /clusters/"+c.slug+"/webhooks", m{
		"url": "https://localhost:1", "events": []string{"finding.opened", "finding.resolved", "alert.dead_letters"},
		"thresholds": m{"dead_letters": 0},
	})
	c.push(t, items("q", "p", "m", 1))
	s.exec(t, `INSERT INTO queen.retention_history (tenant_id, queue, kind, messages, raw_bytes, unfinished)
		SELECT tenant_id, name, 'retention', 7, 0, 7 FROM queen.queues`)
	partition := c.pop(t, "q", "wait=true").PartitionID
	c.expect(t, `POST /ack {"transactionId":"m-0","partitionId":"`+partition+`","status":"dlq"}`, 200, `"dlq":true`)

	// Each lease ends at once, and only the other gateway may take it. Its fence counts the turns.
	s.exec(t, `CREATE FUNCTION public.take_turns() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			NEW.until := '-infinity';
			RETURN CASE WHEN NEW.holder <> OLD.holder OR OLD.until > now() THEN NEW END;
		END $$;
		CREATE TRIGGER take_turns BEFORE UPDATE ON queengate.leases FOR EACH ROW WHEN (NEW.task = 'finding_checks')
		EXECUTE FUNCTION public.take_turns()`)
	var events string
	var turn, reportedAt int
	testkit.Eventually(t, testkit.Patience, "three events, and then 20 more turns", func() bool {
		noError(t, s.db.QueryRow(t.Context(), `SELECT (SELECT coalesce(max(fence), 0) FROM queengate.leases WHERE task = 'finding_checks'),
			array_to_string(ARRAY(SELECT concat_ws(' ', type, data->>'kind')
				FROM queengate.webhook_deliveries WHERE data->>'kind' IS DISTINCT FROM 'failing_webhook' ORDER BY 1), ', ')`).Scan(&turn, &events))
		if strings.Count(events, ",") < 2 {
			reportedAt = turn
		}
		return turn > reportedAt+20
	})
	if want := "alert.dead_letters, finding.opened dead_letters, finding.opened expired_messages"; events != want {
		t.Errorf("got %q, want %q", events, want)
	}
}
