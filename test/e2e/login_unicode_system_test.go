//go:build system

package e2e

import (
	"net/url"
	"testing"
)

func TestLoginAddressHasOneForm(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	typed, stored := "Élodie."+slug+"@Bücher.example", "élodie."+slug+"@xn--bcher-kva.example"
	op.anonymous().want(200, "POST /auth/invite", m{"token": admin.invite(typed), "password": "café au lait, sans sucre", "name": "Ödön İnce"})
	for _, spelling := range []string{typed, stored, "E\u0301LODIE." + slug + "@BÜCHER.EXAMPLE"} {
		op.loggedIn(spelling, "cafe\u0301 au lait, sans sucre").get("/auth/me").has(`{"email":%q}`, stored)
		op.get("/users/"+url.PathEscape(spelling)).has(`{"email":%q}`, stored)
		op.get("/audit?action=invite_accepted&actor="+url.QueryEscape(spelling)).has(`{"items":[{"actor_name":%q}]}`, stored)
		admin.want(409, "POST /api/console/invites", m{"email": spelling, "role": "viewer"})
		op.want(409, "POST /users", m{"email": spelling, "tenant": slug})
		op.want(200, "POST /bootstrap", m{"tenant_slug": slug, "admin_email": spelling}).has(`{"created":false}`)
	}
	for _, q := range []string{"ödön ince", "O\u0308DÖN", "ÉLODIE", "@bücher.example", typed} {
		admin.get("/api/console/members?q="+url.QueryEscape(q)).has(`{"items":[{"email":%q}]}`, stored)
	}
	admin.get("/api/console/members?q=odon").has(`{"items":[]}`)

	for _, unusable := range []string{"Ada <ada@example.com>", "ada@[10.0.0.1]", `"a b"@example.com`} {
		admin.want(400, "POST /api/console/invites", m{"email": unusable, "role": "viewer"}).has(`{"field":"email"}`)
		op.want(400, "POST /users", m{"email": unusable, "tenant": slug}).has(`{"field":"email"}`)
		op.want(400, "POST /bootstrap", m{"tenant_slug": slug, "admin_email": unusable}).has(`{"field":"admin_email"}`)
	}
}
