//go:build compat

package e2e

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/smtptest"
)

// writePacedLimit uses the one delivery of a period that is given in milliseconds.
func writePacedLimit(c *movable) (check func(*movable)) {
	const pop, limit = "/api/v1/pop/queue/paced?wait=true&autoAck=true&batch=1", "1/86399999ms"
	c.api.want(200, "POST /api/v1/configure", m{"queue": "paced", "options": m{"unordered": true, "rateLimit": limit}})
	c.push(c.t, items("paced", "Default", "m", 2))
	c.api.get(pop)

	return func(c *movable) {
		c.api.want(204, "GET "+pop+"&timeout=200", nil)
		c.api.get("/api/v1/jobs?queue=paced").has(`{"waitingFor":[{"reason":"rateLimit","limit":%q}]}`, limit)
	}
}

// writeHold holds a partition of two jobs for an hour. The check ends the hold, and gets both.
func writeHold(c *movable) (check func(*movable)) {
	const pop = "/api/v1/pop/queue/held?wait=true&batch=1"
	c.api.want(200, "POST /api/v1/configure", m{"queue": "held", "options": m{"unordered": true}})
	c.push(c.t, items("held", "Default", "m", 2))
	ack := ackOf(decode[popAnswer](c.t, c.api.get(pop).body).Messages[0], "failed")
	ack["delayMs"], ack["holdPartition"] = 3_600_000, true
	c.api.want(200, "POST /api/v1/ack", ack)

	return func(c *movable) {
		c.api.want(204, "GET "+pop+"&timeout=200", nil)
		c.api.get("/api/v1/jobs?queue=held").has(`{"waitingFor":[{"reason":"hold"}]}`)
		c.api.want(200, "POST /api/v1/queues/held/jobs/retry-all", nil)
		c.api.get(pop).has(`{"messages":[{"transactionId":"m-0","deliveryAttempt":2}]}`)
		c.api.get(pop).has(`{"messages":[{"transactionId":"m-1"}]}`)
	}
}

// writeEpochs stores two messages in one epoch and a third in the next. The check reads from both sides of that boundary.
func writeEpochs(s releasedCells, c *movable) (check func(*movable)) {
	c.push(c.t, items("t", "Default", "a", 2))
	first := c.fetchAt(0, 0, 2).Epoch
	for _, db := range s.cells {
		_, err := db.Exec(c.t.Context(), `INSERT INTO queen.epochs (id, incarnation, kind, began_at)
			SELECT queen.next_epoch(), incarnation, 'restart', clock_timestamp() FROM queen.epochs ORDER BY id DESC LIMIT 1`)
		noError(c.t, err)
	}
	c.push(c.t, items("t", "Default", "b", 1))

	return func(c *movable) {
		c.wantTruncation(3, first, 3, 2)
		if got := c.fetchAt(2, first, 3); got.Error != "" || len(got.Records) != 1 {
			c.t.Errorf("from the end of the first epoch: %+v", got)
		}
	}
}

func mailSettings(mail *smtptest.Server) []string {
	return []string{
		"QUEENGATE_LOGIN_PUBLIC_URL=https://queues.example", "QUEENGATE_SMTP_ADDR=" + mail.Addr,
		"QUEENGATE_SMTP_FROM=queues@example.com", "QUEENGATE_SMTP_TLS=off",
	}
}

// The release is killed with a billing role, a required second factor, a failed login and an unsent password link.
func TestReleasedRolesAndQueuedLinksAreKept(t *testing.T) {
	forReleases(t, 7, func(t *testing.T, rel release) {
		mail := smtptest.New(t)
		mail.Use(smtptest.Hooks{Recipient: func(string) error { return smtptest.Reply(451, "try again later") }})
		s, upgrade := upgradable(t, rel, mailSettings(mail))
		op := s.asOperator(t)
		billed, strict := op.newOwnedTenant(), op.newOwnedTenant()
		admin, _ := op.newMember(billed.slug, "admin")
		accountant, _ := op.newMember(billed.slug, "viewer")
		billed.owner.want(200, "PUT /api/console/billing-role", m{"enabled": true, "members": []string{accountant}})
		op.want(200, "PUT /tenants/"+strict.slug+"/two-factor", totpRequired)
		op.anonymous().want(401, "POST /auth/login", m{"email": admin, "password": "wrong"})
		op.anonymous().want(200, "POST /auth/forgot", m{"email": admin})
		testkit.Eventually(t, testkit.Patience, "the release to store the link and the failed login", func() (stored bool) {
			const query = "SELECT EXISTS (SELECT FROM queengate.mail_links, queengate.login_failures)"
			noError(t, s.db.QueryRow(t.Context(), query).Scan(&stored))
			return stored
		})

		s.proc.Kill()
		s.exec(t, `SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'queengate-%';
			UPDATE queengate.mail_links SET due_at = now()`)
		mail.Use(smtptest.Hooks{})
		upgrade()

		op = s.asOperator(t)
		op.loggedIn(admin, memberPassword).want(403, "GET /api/console/statements", nil)
		op.loggedIn(accountant, memberPassword).get("/api/console/statements")
		op.loggedIn(strict.email, memberPassword).wantEnrolment()
		op.get("/audit?action=login_failed").has(`{"items":[{"target_name":%q}]}`, admin)
		var token string
		testkit.Eventually(t, testkit.Patience, "the password link", func() bool {
			for _, email := range mail.Take() {
				if _, rest, found := strings.Cut(email.Body, "/dashboard/reset#"); found && email.To == admin {
					token = strings.Fields(rest)[0]
				}
			}
			return token != ""
		})
		op.anonymous().want(200, "POST /auth/link", m{"token": token}).has(`{"email":%q}`, admin)
	})
}
