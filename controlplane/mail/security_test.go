package mail

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/smtptest"
)

// newSecurityServer makes ann and sam owners. Everyone has a password, and has switched all notifications off.
func newSecurityServer(t *testing.T) *mailServer {
	s := newMailServer(t)
	s.change("sam", "ann", "add_owner(u.tenant_id, u.id)")
	s.change("ann", "sam", "add_owner(u.tenant_id, u.id)")
	s.query("SELECT queengate.create_user((queengate.cluster($1)).tenant_id, 'rob@example.com', repeat('h', 20))", s.rival)
	s.query("UPDATE queengate.users SET password_hash = repeat('h', 20) RETURNING queengate.set_mail_settings(id, false, false, $1, true)",
		s.acme)
	s.wantMail()
	return s
}

// change calls a routine as one user. In its arguments, u is the user concerned and c is the cluster acme.
func (s *mailServer) change(actor, concerned, call string) {
	s.t.Helper()
	s.query(`SELECT concat(queengate.act_as('user', a.id::text), queengate.`+call+`)
		FROM queengate.users a, queengate.users u, queengate.clusters c
		WHERE a.email = $1::text AND u.email = $2::text AND c.slug = 'acme'`, actor+"@example.com", concerned+"@example.com")
}

func (s *mailServer) wantBody(m smtptest.Message, parts ...string) {
	s.t.Helper()
	for _, part := range parts {
		if !strings.Contains(m.Body, part) {
			s.t.Errorf("the email to %s lacks %q:\n%s", m.To, part, m.Body)
		}
	}
}

func TestAdminsAreMailedWhenAClusterChangesTheirRights(t *testing.T) {
	s := newSecurityServer(t)
	s.change("sam", "ann", "remove_owner(u.tenant_id, u.id)")
	s.collect()
	const third = "(SELECT id FROM queengate.clusters WHERE slug = 'third')"
	const loses = "ann: Security notice: acme has another cluster"
	const gains = "ann: Security notice: You will be an admin of every cluster of acme"
	s.change("sam", "sam", "create_cluster(u.tenant_id, 'third', 'free', 'eu')")
	s.wantBody(s.wantMail(loses), "no access to billing")
	s.change("sam", "sam", "schedule_deletion(u.tenant_id, "+third+")")
	s.wantMail(gains, "sam: Security notice: The deletion of the cluster third was requested")
	s.change("sam", "sam", "undo_deletion(u.tenant_id, "+third+")")
	s.wantMail(loses, "sam: Security notice: The deletion of the cluster third was undone")
	s.change("sam", "sam", "create_cluster(u.tenant_id, 'fourth', 'free', 'eu')")
	s.wantMail()
}

func TestRequiringASecondFactorIsMailedToAllMembers(t *testing.T) {
	s := newSecurityServer(t)
	s.change("sam", "sam", `prepare_totp(u.id, 'secret'), queengate.enable_totp(u.id, NULL),
		queengate.set_recovery_codes(u.id, ARRAY[sha256('a')])`)
	s.wantMail("sam: Security notice: Two-factor authentication was turned on for your login (and 1 more)")
	s.change("sam", "sam", "set_totp_requirement(u.tenant_id, true)")
	const subject = ": Security notice: acme now requires two-factor authentication"
	s.wantMail("ann"+subject, "sam"+subject, "vic"+subject)
}

func TestOperatorsAreMailedAboutTheirSecondFactorAndWebhooks(t *testing.T) {
	s := newSecurityServer(t)
	s.query("SELECT queengate.create_operator('ops@example.com')::text")
	s.query("SELECT queengate.set_operator_totp_requirement(true)")
	s.wantMail("ops: Security notice: Operators now need two-factor authentication")

	s.query("SELECT queengate.create_webhook(gen_random_uuid(), NULL, 'https://u:secret@hooks.invalid/secret', NULL, true, '')")
	const gone = `SELECT queengate.record_webhook_attempt(NULL, id, leased_until, '{"status": 410}', 'failed', NULL) FROM queengate.webhooks`
	s.query(gone)
	s.wantBody(s.wantMail("ops: The service needs attention"), " to hooks.invalid was disabled",
		"/dashboard/admin/webhooks/detail?id=", "to all operators")
	s.query(gone)
	s.wantMail()
}
