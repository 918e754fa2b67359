//go:build compat

package e2e

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestReleasedGatewayKeepsTheRulesOfTenantSSO(t *testing.T) {
	forReleases(t, 8, func(t *testing.T, rel release) {
		if rel.format() == 8 { // later gateways serve tenants' providers themselves
			gatewayWithoutTenantSSOKeepsItsRules(t, rel)
		}
	})
}

func gatewayWithoutTenantSSOKeepsItsRules(t *testing.T, rel release) {
	addr := testkit.FreeAddr(t)
	s, upgrade := upgradable(t, rel, ssoSettings(addr, nil), "--http", addr)
	upgrade()
	s.exec(t, "DELETE FROM queengate.running_gateways WHERE data_format < 78") // the killed one would count for 30 seconds
	op, p := s.asOperator(t), newRogueProvider(t)
	if features := decode[struct{ Features map[string]bool }](t, op.get("/plans/pro").body).Features; features["sso"] || !features["kv"] {
		t.Fatalf("the upgrade has changed the features of pro to %v", features)
	}
	script := guideScript(t, "reference/upgrades/0.9.0.md")
	commandOutput(t, "bash", "-ec", "URL="+s.proc.Credentials.GatewayURL+" OPERATOR_KEY="+s.proc.Credentials.OperatorKey+"\n"+script)
	op.get("/plans/pro").has(`{"features": {"sso": true, "kv": true}}`)
	acme := op.newSSOTenant(p)
	linked, member := acme.newLinkedMember()
	unlinked, _ := op.newMember(acme.slug, "viewer")

	old := s.stack.NewGateway(t)
	old.Binary = rel.server()
	stack.StartServers(t, old)
	atOld := func(a adminClient) adminClient { return a.at(old.Addr).with(header("Origin", "http://"+old.Addr)) }
	anonymous := atOld(op.anonymous())
	logIn := func(status int, email, code string) adminReply {
		t.Helper()
		return anonymous.want(status, "POST /auth/login", m{"email": email, "password": memberPassword, "code": code})
	}
	testkit.Eventually(t, testkit.Patience, "the old gateway to stop changes of the provider", func() bool {
		return op.do("PUT /tenants/"+acme.slug+"/sso", m{"issuer": p.URL, "client_id": "queengate"}).status == 409
	})

	// It serves no route of a tenant's provider, and so neither fetches from one nor believes it.
	anonymous.want(404, "GET /auth/sso/"+acme.slug+"/start", nil)
	atOld(op).want(404, "PUT /tenants/"+acme.slug+"/sso", m{"issuer": p.URL})

	// It enforces the requirement, with the owner's exemption.
	logIn(200, unlinked, "")
	_, ownerCode := acme.require()
	logIn(409, unlinked, "").shows(t, 409, "requires its own single sign-on")
	logIn(200, acme.ownerEmail, ownerCode())
	atOld(member.adminClient).get("/auth/me")
	atOld(acme.owner).want(401, "GET /auth/me", nil)

	// A TOTP step there keeps the provider, and a reset there ends the identity with its sessions.
	code := member.enableTOTP()
	v := acme.visitor().signOn("totp_required", m{"sub": linked})
	viaOld := v
	viaOld.adminClient = atOld(v.adminClient)
	viaOld.post(200, "/auth/oidc/totp", m{"code": code()})
	v.get("/auth/me").has(`{"sso_session": true}`)
	resetToken := op.want(200, "POST /users/"+linked+"/reset", nil).linkToken()
	anonymous.want(200, "POST /auth/reset", m{"token": resetToken, "password": otherPassword})
	v.isLoggedOut()
	acme.visitor().signOn("sso_unlinked", m{"sub": linked})

	// Operator rights from the old gateway end an identity too, and it keeps the last owner who can repair the provider.
	promoted := acme.visitor().link("", op.want(200, "POST /users/"+unlinked+"/reset", nil).linkToken(), unlinked)
	atOld(op).want(200, "PATCH /users/"+unlinked, m{"is_operator": true})
	promoted.isLoggedOut()
	owner := acme.visitor()
	owner.post(200, "/auth/login", m{"email": acme.ownerEmail, "password": memberPassword, "code": ownerCode()})
	atOld(owner.adminClient).want(409, "POST /auth/totp/disable", m{"password": memberPassword, "code": ownerCode()})
	owner.want(200, "PUT /api/console/sso/required", m{"required": false})
}
