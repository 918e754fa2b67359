package e2e

import (
	"bytes"
	_ "embed"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestAdminScopedKeyCannotReachOperators(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	member, _ := op.newMember(slug, "admin")
	operator := slug + "@example.com"
	op.want(201, "POST /users", m{"email": operator, "tenant": slug, "is_operator": true})
	scoped := op.scoped("tenants", "clusters", "users")
	for request, body := range map[string]any{
		"POST /users":                            m{"email": "new" + operator, "is_operator": true},
		"PATCH /users/" + member:                 m{"is_operator": true},
		"PATCH /users/" + operator:               m{"is_operator": false},
		"POST /users/" + operator + "/reset":     nil,
		"POST /users/" + operator + "/mfa-reset": nil,
		"DELETE /users/" + operator:              nil,
		"DELETE /tenants/" + slug:                nil,
	} {
		scoped.want(403, request, body)
	}
	scoped.want(200, "POST /bootstrap", m{"tenant_slug": slug, "admin_email": operator, "password": memberPassword}).has(`{"can_login":false}`)
	scoped.want(403, "POST /clusters/"+slug+"/members/"+operator+"/reset", nil)
	if r := scoped.do("POST /clusters/"+slug+"/invites", m{"email": operator, "role": "admin"}); bytes.Contains(r.body, []byte(`"url"`)) {
		t.Errorf("an invitation gave a link to an operator's account: %s", r.body)
	}
}

func TestAdminHostsSelectTheCluster(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	own, _ := op.newTenant()
	other, _ := op.newTenant()
	_, viewer := op.newMember(own, "viewer")
	const overview = "GET /api/console/overview"
	op.with(host(own+".localhost")).want(404, "GET /plans", nil)
	viewer.with(host(own+".localhost")).want(200, overview, nil).has(`{"slug":%q,"role":"viewer"}`, own)
	viewer.with(host(other+".localhost")).want(403, overview, nil)
	viewer.with(host(other+".localhost"), header(wire.HeaderActCluster, own)).want(403, overview, nil)
	foreign := viewer.with(header(wire.HeaderActCluster, other)).want(403, overview, nil)
	viewer.with(header(wire.HeaderActCluster, "none")).want(403, overview, nil).has(`{"error":%q}`, foreign.text("error"))
}
