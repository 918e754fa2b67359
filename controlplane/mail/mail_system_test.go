//go:build system

package mail

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/smtptest"
)

func TestMailResumesInOrderAfterTheServerFails(t *testing.T) {
	s := newMailServer(t)
	const wait = "SELECT failures || ' ' || round(extract(epoch FROM due_at - now()) / 300) * 5 FROM queengate.mailboxes"
	s.refuse(554, "5.7.1 Relay access denied")
	s.raise("dead_letters", "First")
	for range 10 {
		s.skipWaits()
		s.wantResult(failed)
	}
	wantRows(t, s.query(wait), "10 15")
	s.refuse(550, "5.1.1 no such user")
	s.skipWaits()
	s.wantResult(refused)
	wantRows(t, s.query(wait), "11 480")

	s.accept()
	s.raise("dead_letters", "Expired")
	s.query("UPDATE queengate.mail_queue SET created_at = now() - interval '8 days' WHERE data->>'summary' = 'Expired' RETURNING ''")
	s.query("SELECT queengate.prune_mail()")
	s.raise("dead_letters", "Second")
	s.skipWaits()
	if m := s.wantMail("ann: acme needs attention, and 1 more update"); strings.Index(m.Body, "First") > strings.Index(m.Body, "Second") {
		t.Errorf("out of order:\n%s", m.Body)
	}
	wantRows(t, s.query(wait), "0 0")
}

func TestStatementsAreMailedEvenAfterTheTenantIsGone(t *testing.T) {
	s := newMailServer(t)
	s.query(`SELECT queengate.set_plan_offer('free', '{"currency":"EUR","monthly_fee":"9.00"}', true)`)
	s.collect()
	tenant := s.query("SELECT tenant_id::text FROM queengate.clusters WHERE id = $1", s.acme)[0]
	issue := func() smtptest.Message {
		t.Helper()
		month := s.query("SELECT to_char(month, 'YYYY-MM') FROM queengate.billing_accounts WHERE tenant_id = $1", tenant)[0]
		s.query(`SELECT queengate.close_billing_month($1, $2, 'UTC', now(), '[{"currency":"EUR","total":9.00,"lines":[
			{"kind":"fee","cluster":"acme","plan":"free","amount":"9.00","from":"2030-01-01T00:00:00Z","to":"2030-01-09T10:00:00Z"}]}]')`, tenant,
			month)
		m := s.wantMail("ann: Your Queengate statement for " + month)
		if !strings.HasPrefix(m.Body, "acme: The statement for "+month+" is ready, with a total of 9.00 EUR.\n") {
			t.Errorf("got:\n%s", m.Body)
		}
		return m
	}
	const link, line = "https://queues.example/dashboard/billing/detail?id=",
		"acme, plan free, fee: 9.00 EUR\nFrom 1 January 2030 at 00:00 UTC to 9 January 2030 at 10:00 UTC"
	if m := issue(); !strings.Contains(m.Body, link) || strings.Contains(m.Body, line) {
		t.Errorf("want a link:\n%s", m.Body)
	}
	s.query("UPDATE queengate.tenants SET delete_at = now() + interval '7 days' WHERE id = $1 RETURNING ''", tenant)
	if m := issue(); !strings.Contains(m.Body, link) || !strings.Contains(m.Body, line) {
		t.Errorf("want a link and the items while the tenant is closing:\n%s", m.Body)
	}

	// The admin leaves before the deletion begins.
	s.query("DELETE FROM queengate.cluster_roles WHERE user_id = (SELECT id FROM queengate.users WHERE email LIKE 'ann@%') RETURNING ''")
	s.query("UPDATE queengate.users SET tenant_id = (queengate.cluster($1)).tenant_id WHERE email LIKE 'ann@%' RETURNING ''", s.rival)
	s.query("SELECT queengate.set_tenant_status($1, 'deleting')", tenant)
	s.query("SELECT queengate.delete_tenant($1, true)::text", tenant)
	s.wantMail("sam: Security notice: The account of acme is being deleted", "vic: Security notice: The account of acme is being deleted")
	if m := issue(); strings.Contains(m.Body, "https:") || !strings.Contains(m.Body, line) {
		t.Errorf("want the items and no link:\n%s", m.Body)
	}
	s.query("SELECT queengate.close_billing_month(tenant_id, to_char(month, 'YYYY-MM'), 'UTC', now() + interval '62 days', '[]') "+
		"FROM queengate.billing_accounts WHERE tenant_id = $1", tenant)
	wantRows(t, s.query("SELECT email FROM queengate.final_recipients"))
}
