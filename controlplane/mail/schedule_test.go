package mail

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/queengate/queengate/controlplane/mailer"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/smtptest"
)

var errDenied = smtptest.Reply(550, "5.4.1 Recipient address rejected: Access denied")

// alertMembers queues a finding for some members of a tenant, whose addresses are its name and a number.
func (w *world) alertMembers(tenant, severity string, members int) {
	w.query(`INSERT INTO queengate.mail_queue (email, topic, type, data)
		SELECT $1::text || n || '@example.com', 'problems', 'finding.opened', jsonb_build_object('tenant_id', $1::text, 'severity', $2::text)
		FROM generate_series(1, $3) n RETURNING ''`, tenant, severity, members)
}

func (s *schedule) allows(c class) bool {
	return s.pauseLeft() <= 0 && slices.ContainsFunc(s.next(false), func(r request) bool { return slices.Contains(r.classes, string(c)) })
}

func TestRefusedAddressesPauseNobodyElse(t *testing.T) {
	s := newMailServer(t)
	sender := s.gateway(s.smtp.Addr)
	s.alertMembers("typo", "critical", 12)
	s.order(sender, 12, errDenied)
	s.refuse(550, "5.4.1 Recipient address rejected")
	for i := range 5 {
		sender.SendNow(t.Context(), s.invite(fmt.Sprintf("mistyped%d@example.com", i)))
	}
	s.skipWaits()
	s.order(sender, 10, errDenied)
	for _, c := range []class{links, alerts, bulk} {
		if !sender.schedule.allows(c) {
			t.Errorf("the class %s is paused", c)
		}
	}
	s.signUp("new@example.com")
	s.raise("dead_letters", "Problem")
	wantRows(t, s.order(sender, 1, nil), "new")
}

func TestCriticalAlertsGoFirstAndTenantsTakeTurns(t *testing.T) {
	s := newMailServer(t)
	s.notify(400)
	s.alertMembers("warned", "warning", 1)
	s.alertMembers("a", "critical", 3)
	s.alertMembers("b", "critical", 2)
	s.raise("dead_letters", "Problem")
	wantRows(t, s.order(s.gateway(s.smtp.Addr), 8, nil), "a1", "b1", "ann", "a2", "b2", "a3", "warned1", "owner1")
}

func TestFailuresBeforeTheRecipientAreTheServers(t *testing.T) {
	s := newMailServer(t)
	s.notify(2)
	s.smtp.Use(smtptest.Hooks{Sender: func() error { return smtptest.Reply(450, "4.7.1 too much mail") }})
	for _, addr := range []string{s.smtp.Addr, testkit.FreeAddr(t)} {
		sender := s.gateway(addr)
		if _, err := sender.Step(t.Context()); !errors.Is(err, mailer.ErrServer) || sender.schedule.pausedUntil.IsZero() {
			t.Errorf("no pause after %v", err)
		}
	}
}

func TestPausesAreBoundedAndEndWithOneDelivery(t *testing.T) {
	const nine = "0 0 0 0 0 0 0 0 0 "
	for name, c := range map[string]struct {
		class   class
		tenants int
		err     error
		seconds string
	}{
		"an outage":                   {links, 1, mailer.ErrServer, "1 2 4 8 16 30 30"},
		"every statement is rejected": {bulk, 99, errDenied, nine + "1 2 4 8 16 30 30"},
		"every alert is rejected":     {alerts, 99, errDenied, nine + "1 1 1"},
		"every link is rejected":      {links, 99, errDenied, nine + nine},
		"a few tenants are rejected":  {bulk, 9, errDenied, nine + nine},
		"many mailboxes are unknown":  {bulk, 99, mailer.ErrRecipient, nine + nine},
		"retries are rejected":        {retries, 1, errDenied, "1 1 1"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &New(Options{}).schedule
			for range 2 {
				for i, want := range strings.Fields(c.seconds) {
					at := slot{class: c.class, tenant: fmt.Sprint(i % c.tenants)}
					if s.started(at); s.failures > 0 && s.allows(c.class) {
						t.Errorf("%s: a second probe may start at once", name)
					}
					s.finished(at, c.err)
					seconds := 0
					for ; !s.allows(c.class); seconds++ {
						time.Sleep(time.Second)
					}
					if fmt.Sprint(seconds) != want {
						t.Errorf("%s: pause %d lasts %d s, want %s", name, i+1, seconds, want)
					}
				}
				s.finished(slot{class: c.class}, c.err)
				if s.finished(slot{}, nil); !s.allows(c.class) {
					t.Errorf("%s: a delivery does not end the pause", name)
				}
			}
		})
	}
}
