//go:build system

package e2e

import (
	"strings"
	"testing"
)

func TestLoginRightsDoNotReachWhoeverChoseThePassword(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	dev, _ := op.newTenant()
	_, mallory := op.newMember(dev, "admin")
	prod := uniqueSlug()
	op.want(201, "POST /clusters", m{"tenant": dev, "slug": prod})
	address := func() string { return uniqueSlug() + "@example.com" }
	grant := func(status int, cluster, email, role string) {
		t.Helper()
		op.want(status, "POST /clusters/"+cluster+"/members", m{"email": email, "role": role})
	}
	resetAsOperator := func(email string) {
		op.useLink(200, "reset", op.want(200, "POST /users/"+email+"/reset", nil).linkToken())
	}
	gainsNothing := func(email string) {
		t.Helper()
		grant(409, prod, email, "viewer")
		op.want(409, "POST /bootstrap", m{"tenant_slug": dev, "cluster_slug": prod, "admin_email": email})
		op.want(409, "PATCH /users/"+email, `{"is_operator":true}`)
	}

	cfo := address()
	asCFO := mallory.register(cfo)
	asCFO.want(200, "POST /auth/password", m{"current_password": memberPassword, "new_password": otherPassword})
	gainsNothing(cfo)
	grant(200, dev, cfo, "admin") // Mallory could grant this herself

	// What she does as the CFO stays hers after the real CFO gets the account and prod.
	puppet := address()
	asCFO.register(puppet)
	unused := asCFO.invite(address())
	resetAsOperator(cfo)
	grant(200, prod, cfo, "admin")
	gainsNothing(puppet)
	op.useLink(404, "invite", unused)

	colleague := address()
	op.want(201, "POST /users", m{"email": colleague, "tenant": dev, "password": memberPassword})
	mallory.want(200, "POST /api/console/members", m{"email": colleague, "role": "consumer"})
	op.useLink(200, "reset", mallory.want(200, "POST /api/console/members/"+colleague+"/reset", nil).linkToken())
	gainsNothing(colleague)

	// Once she is removed, her accounts can lose rights on her old cluster, but need an invitation to gain any.
	grant(200, dev, mallory.get("/auth/me").text("email"), "viewer")
	grant(200, dev, colleague, "viewer")
	grant(409, dev, colleague, "admin")
	invite := op.want(201, "POST /clusters/"+dev+"/invites", m{"email": colleague, "role": "admin"}).has(`{"status":"pending"}`)
	op.useLink(200, "invite", invite.linkToken()).has(`{"clusters":[{"role":"admin"}]}`)
}

func TestLoginOwnerReclaimsAnAddress(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	malloryEmail, mallory := op.newMember(slug, "admin")
	stranger := uniqueSlug() + "@example.com"
	squatter := mallory.register(stranger)
	mallory.want(200, "POST /api/console/members", m{"email": stranger, "role": "admin"})
	squatter.want(200, "DELETE /api/console/members/"+malloryEmail, nil) // the last admin cannot simply be deleted

	own := m{"tenant_slug": uniqueSlug(), "cell": "local", "admin_email": stranger, "password": otherPassword}
	if r := op.want(409, "POST /bootstrap", own); !strings.Contains(r.text("error"), "reclaim_email") {
		t.Errorf("the refusal names no remedy: %s", r.body)
	}
	own["reclaim_email"] = true
	op.want(200, "POST /bootstrap", own).has(`{"password_set":true}`)
	op.want(200, "POST /bootstrap", own).has(`{"password_set":false}`)
	squatter.want(401, "GET /auth/me", nil)
	op.loggedIn(stranger, otherPassword).get("/auth/me").has(`{"tenant_slug":%q}`, own["tenant_slug"])
	op.get("/audit?action=email_reclaimed&tenant=" + slug).has(`{"items":[{"actor":"api_key"}]}`)
	op.want(409, "POST /users", m{"email": stranger, "tenant": slug, "reclaim_email": true})
}
