//go:build system

package e2e

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/smtptest"
	"github.com/queengate/queengate/wire"
)

func TestARefusedRequestLeavesItsRecoveryCodeUnused(t *testing.T) {
	t.Parallel()
	op := startTenantSSO(t, nil)
	acme := op.newSSOTenant(newRogueProvider(t))
	recoveryCodes := func(a adminClient, code func() string) []string {
		reply := a.want(200, "POST /auth/totp/recovery-codes", m{"password": memberPassword, "code": code()})
		return decode[wire.RecoveryCodes](t, reply.body).Codes
	}
	email, member := op.newMember(acme.slug, "viewer")
	memberLogin := m{"email": email, "password": memberPassword, "code": recoveryCodes(member, member.enableTOTP())[0]}
	owner, code := acme.require()
	codes := recoveryCodes(owner.adminClient, code)

	acme.visitor().post(403, "/auth/login", memberLogin)
	turnOff := m{"password": memberPassword, "code": codes[0]}
	owner.want(409, "POST /auth/totp/disable", turnOff)
	owner.get("/auth/me").has(`{"recovery_codes_left":10,"sso_required":true,"last_recovery_owner":true}`)

	owner.want(200, "PUT /api/console/sso/required", m{"required": false})
	owner.want(200, "POST /auth/totp/disable", turnOff)
	acme.visitor().post(200, "/auth/login", memberLogin).has(`{"recovery_codes_left":9}`)
	acme.visitor().post(401, "/auth/login", memberLogin)
}

func TestOwnersAreWarnedWhenNewcomersLoseTheirCluster(t *testing.T) {
	t.Parallel()
	op := startTenantSSO(t, nil)
	acme := op.newSSOTenant(newRogueProvider(t))
	lobby := acme.slug + "-lobby"
	op.want(201, "POST /clusters", m{"tenant": acme.slug, "slug": lobby, "cell": "local"})
	acme.configure(200, m{"join": m{"cluster": lobby, "role": "viewer"}})
	for cluster, want := range map[string]bool{lobby: true, acme.slug: false} {
		warning := acme.owner.get("/api/console/clusters/" + cluster + "/deletion-preview").text("warning")
		if strings.Contains(warning, "newcomers") != want {
			t.Errorf("the warning about %s is %q", cluster, warning)
		}
	}
	if warning := op.want(202, "DELETE /clusters/"+lobby, nil).text("warning"); !strings.Contains(warning, "newcomers") {
		t.Errorf("the operator's warning is %q", warning)
	}
	acme.owner.get("/api/console/sso").has(`{"available":true,"join_deleted":true}`)
	if saved := acme.configure(200, nil).body; strings.Contains(string(saved), "join") {
		t.Errorf("the notice outlasts a new choice: %s", saved)
	}
}

func TestMailedLinksNameTheOrganizationAndTheirIssuer(t *testing.T) {
	t.Parallel()
	mail := smtptest.New(t)
	op := startTenantSSO(t, mail)
	acme := op.newSSOTenant(newRogueProvider(t))
	wantMail := func(to, text string) {
		t.Helper()
		all := op.takeMail(mail)
		for _, email := range all {
			if email.To == to && strings.Contains(email.Body, `the organization "`+acme.slug+`" `+text) {
				return
			}
		}
		t.Errorf("no email to %s has %q: %v", to, text, all)
	}
	acme.owner.want(201, "POST /api/console/invites", m{"email": "kim@example.com", "role": "viewer"})
	wantMail("kim@example.com", "by "+acme.ownerEmail)
	op.want(201, "POST /clusters/"+acme.slug+"/invites", m{"email": "lee@example.com", "role": "viewer"})
	wantMail("lee@example.com", "by the operator")

	member, _ := op.newMember(acme.slug, "viewer")
	acme.owner.want(200, "POST /api/console/members/"+member+"/reset", nil)
	wantMail(member, "was created by "+acme.ownerEmail)

	acme.configure(200, m{"join": m{"cluster": acme.slug, "role": "viewer"}})
	acme.visitor().signOn("sso_unlinked", m{"sub": "new", "email": "new@example.com", "email_verified": true})
	wantMail("new@example.com", "by its single sign-on")
}
