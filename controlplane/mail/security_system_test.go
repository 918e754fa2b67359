//go:build system

package mail

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit/smtptest"
)

func TestChangesToALoginAreMailedToItsUser(t *testing.T) {
	s := newSecurityServer(t)
	s.change("vic", "vic", "prepare_totp(u.id, 'secret')")
	for _, step := range [][2]string{
		{"set_password(u.id, repeat('n', 20), NULL)", "A new password was set for your login"},
		{"enable_totp(u.id, NULL)", "Two-factor authentication was turned on for your login"},
		{"set_recovery_codes(u.id, ARRAY[sha256('a'), sha256('b')])", "New recovery codes were created for your login"},
		{"use_recovery_code(u.id, sha256('a'))", "One of your recovery codes was used, which leaves 1"},
		{"disable_totp(u.id)", "Two-factor authentication was turned off for your login"},
		{"link_identity(u.id, 'oidc', '1')", "Single sign-on was linked to your login"},
		{"set_password(u.id, NULL, NULL)", "Your password was removed in favor of single sign-on"},
		{"revoke_user_tokens(u.email)", "Your sessions and tokens were revoked"},
		{"set_operator(u.email, true)", "You were made an operator"},
		{"set_operator(u.email, false)", "You are no longer an operator"},
		{"add_owner(u.tenant_id, u.id)", "You were made an owner of acme"},
		{"remove_owner(u.tenant_id, u.id)", "You are no longer an owner of acme"},
		{"revoke_cluster_role(c.id, u.email)", "You were removed from the cluster acme"},
		{"leave_tenant(u.id)", "You were removed from the cluster staging, and have no role left in acme"},
		{"change_tenant(u.id, (SELECT id FROM queengate.tenants WHERE slug = 'rival'))", "Your login was moved to the organization rival"},
	} {
		s.change("ann", "vic", step[0])
		s.wantMail("vic: Security notice: " + step[1])
	}
	s.change("ann", "vic", "delete_user(u.id)")
	s.wantBody(s.wantMail("vic: Security notice: Your login was deleted"), "By: the operator") // ann is not of vic's tenant
}

func TestAChangeOfRolesIsMailedAsOneNotice(t *testing.T) {
	s := newSecurityServer(t)
	for _, step := range [][2]string{
		{"grant_cluster_role(c.id, u.email, 'producer')", "Your role on the cluster acme was changed from viewer to producer and viewer"},
		{"revoke_cluster_role(c.id, u.email, 'producer')", "Your role on the cluster acme was changed from producer and viewer to viewer"},
		{"set_member_roles(c.id, u.id, '{admin}')", "Your role on the cluster acme was changed from viewer to admin"},
		{"set_member_roles(c.id, u.id, '{producer,consumer}')", "Your role on the cluster acme was changed from admin to consumer and producer"},
		{"set_member_roles(c.id, u.id, '{}')", "You were removed from the cluster acme, and have no role left in acme"},
		{"set_member_roles(c.id, u.id, '{producer,consumer}')", "You were given the roles consumer and producer on the cluster acme"},
	} {
		s.change("ann", "vic", step[0])
		s.wantMail("vic: Security notice: " + step[1])
	}
	s.change("ann", "vic", "set_member_roles(c.id, u.id, '{consumer,producer}')")
	s.wantMail()
}

func TestARemovedFounderHearsThatTheAccountIsClosed(t *testing.T) {
	s := newSecurityServer(t)
	toAll := func(subject string) smtptest.Message {
		t.Helper()
		subject = ": Security notice: " + subject
		return s.wantMail("ann"+subject, "sam"+subject, "vic"+subject)
	}
	s.change("sam", "vic", "set_billing_role(u.tenant_id, '{}')")
	toAll("Only owners and members with the billing role now manage the billing of acme")
	s.change("sam", "vic", "set_billing_role(u.tenant_id, ARRAY[u.id])")
	s.wantMail("vic: Security notice: You were given the billing role of acme")

	s.change("sam", "ann", `remove_owner(u.tenant_id, u.id),
		queengate.revoke_cluster_role((SELECT id FROM queengate.clusters WHERE slug = 'staging'), u.email), queengate.leave_tenant(u.id)`)
	s.wantBody(s.wantMail("ann: Security notice: You were removed from the cluster acme, and have no role left in acme (and 2 more)"),
		"no longer an owner", "removed from the cluster staging", "By: sam@example.com")

	s.change("sam", "sam", "schedule_deletion(u.tenant_id, c.id)")
	const deletion = ": Security notice: The deletion of the cluster acme was requested"
	s.wantMail("sam"+deletion, "vic"+deletion)
	s.change("sam", "sam", "schedule_deletion(u.tenant_id, NULL)")
	s.wantBody(toAll("The account of acme was closed"), "UTC, unless an owner reopens it", "cannot be switched off")
	s.change("sam", "sam", "undo_deletion(u.tenant_id, NULL)")
	toAll("The account of acme was reopened")
	s.change("rob", "sam", "set_tenant_status(u.tenant_id, 'deleting'), queengate.delete_tenant(u.tenant_id, true)")
	toAll("The account of acme is being deleted")
}

func TestAFloodOfChangesIsBoundedAndHidesNothing(t *testing.T) {
	s := newSecurityServer(t)
	s.query("INSERT INTO queengate.mailboxes SELECT 'vic@example.com', unnest('{problems,account}'::text[]), now(), 0, 99, " +
		"now() + '1 day' RETURNING ''")
	toggle := func() {
		s.change("ann", "vic", "set_member_roles(c.id, u.id, '{producer}'), queengate.set_member_roles(c.id, u.id, '{viewer}')")
	}
	var sent []smtptest.Message
	for range 25 {
		toggle()
		sent = append(sent, s.collect()...)
	}
	if len(sent) != 20 {
		t.Fatalf("got %d emails, want 20", len(sent))
	}
	s.wantBody(sent[19], "one email an hour")

	s.change("vic", "vic", "set_password(u.id, repeat('n', 20), NULL)")
	toggle()
	s.wantMail()
	s.query("UPDATE queengate.mailboxes SET due_at = due_at - interval '1 hour' RETURNING ''")
	s.wantBody(s.wantMail("vic: Security notice: Your role on the cluster acme was changed from producer to viewer (and 2 more)"),
		"A new password", "By: you, or", "more than once")

	s.change("vic", "vic", "set_password(u.id, repeat('m', 20), NULL)")
	s.wantMail()
	s.query(`INSERT INTO queengate.mail_queue (email, topic, type, data)
		SELECT 'vic@example.com', 'security', 'cluster_role_granted', '{}' FROM generate_series(1, 300) RETURNING ''`)
	s.query("SELECT queengate.prune_mail()")
	wantRows(t, s.query("SELECT type || ' ' || count(*) FROM queengate.mail_queue GROUP BY type ORDER BY 1"), "cluster_role_granted 200",
		"password_changed 1")
}
