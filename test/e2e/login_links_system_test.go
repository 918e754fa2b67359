//go:build system

package e2e

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestLoginLinksWorkOnceAndExpire(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t))
	slug, _ := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	const email = "new@example.com"
	replaced, revoked := admin.invite(email), admin.invite(email)
	op.useLink(404, "invite", replaced)
	admin.want(200, "DELETE /api/console/invites/"+admin.get("/api/console/invites").column("id")[0], nil)
	op.useLink(404, "invite", revoked)
	expired := admin.invite(email)
	op.exec(t, "UPDATE queengate.login_links SET expires_at = now()")
	op.useLink(404, "invite", expired)

	useTwice := func(kind, token string) {
		op.anonymous().want(200, "POST /auth/link", m{"token": token}).has(`{"kind":%q,"email":%q}`, kind, email)
		op.anonymous().want(400, "POST /auth/"+kind, m{"token": token, "password": "short"}).has(`{"field":"password"}`)
		op.useLink(404, map[string]string{"invite": "reset", "reset": "invite"}[kind], token)
		wantRace(t, []int{200, 404}, func(int) adminReply {
			return op.anonymous().do("POST /auth/"+kind, m{"token": token, "password": otherPassword})
		})
	}
	useTwice("invite", admin.invite("New@Example.com"))
	session := op.loggedIn(email, otherPassword)
	session.get("/api/console/overview").has(`{"role":"viewer"}`)
	op.get("/audit?action=invite_accepted").has(`{"items":[{"actor_name":%q}]}`, email)
	admin.want(409, "POST /api/console/invites", m{"email": email, "role": "admin"})
	useTwice("reset", admin.want(200, "POST /api/console/members/"+email+"/reset", nil).linkToken())
	session.want(401, "GET /auth/me", nil)

	forged := admin.with(host(slug+".evil.example"), header("Sec-Fetch-Site", "same-origin"))
	if url := forged.want(200, "POST /api/console/members/"+email+"/reset", nil).text("url"); !strings.HasPrefix(url, "/dashboard/reset#") {
		t.Errorf("link for an untrusted Host header: %s", url)
	}

	pending := admin.invite("late@example.com")
	op.want(202, "DELETE /tenants/"+slug+"?force=true", nil)
	op.useLink(404, "invite", pending)
	admin.want(401, "GET /auth/me", nil)
}

func TestLoginInvitationCannotTakeOverAnAccount(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t))
	slug, _ := op.newTenant()
	other, _ := op.newTenant()
	adminEmail, admin := op.newMember(slug, "admin")
	outsider, _ := op.newMember(other, "admin")
	for _, email := range []string{outsider, op.proc.Credentials.AdminEmail} {
		op.useLink(409, "invite", admin.invite(email))
		admin.want(404, "POST /api/console/members", m{"email": email, "role": "viewer"})
		admin.want(404, "POST /api/console/members/"+email+"/reset", nil)
		op.want(409, "POST /clusters/"+slug+"/invites", m{"email": email, "role": "viewer"})
	}
	op.loggedIn(outsider, memberPassword).get("/auth/me").has(`{"clusters":[{"slug":%q}]}`, other)

	early := admin.invite("future@example.com")
	op.want(201, "POST /users", m{"email": "future@example.com", "tenant": slug, "is_operator": true})
	op.useLink(400, "invite", early)
	if r := admin.want(201, "POST /api/console/invites", m{"email": "future@example.com", "role": "viewer"}); decode[wire.Invite](t, r.body).Link != nil {
		t.Errorf("an admin obtained a link for an operator: %s", r.body)
	}

	// The admin registers a colleague's address. The account gains no rights without a link that the admin has not seen.
	const colleague = "colleague@example.com"
	op.useLink(200, "invite", admin.invite(colleague))
	op.want(201, "POST /clusters", m{"tenant": slug, "slug": "second"})
	second := op.want(201, "POST /clusters/second/invites", m{"email": colleague, "role": "admin"}).has(`{"status":"pending"}`)
	op.useLink(200, "invite", second.linkToken()).has(`{"clusters":[{"role":"viewer"},{"role":"admin"}]}`)
	op.want(409, "PATCH /users/"+colleague, `{"is_operator":true}`)
	op.useLink(200, "reset", op.want(200, "POST /users/"+colleague+"/reset", nil).linkToken())
	op.want(200, "PATCH /users/"+colleague, `{"is_operator":true,"name":"<b>"}`).has(`{"is_operator":true,"name":"<b>"}`)

	kept := admin.invite("backdoor@example.com")
	op.newMember(slug, "admin")
	op.want(200, "DELETE /clusters/"+slug+"/members", m{"email": adminEmail})
	op.useLink(404, "invite", kept)
}

func TestLoginLastAdminAndLastOperatorStay(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t))
	gateways := []adminClient{op, op.with(op.secondGateway())}
	slug, _ := op.newTenant()
	members := "/clusters/" + slug + "/members"
	var emails [2]string
	for i := range emails {
		emails[i], _ = op.newMember(slug, "admin")
	}
	restore := func() {
		for _, email := range emails {
			op.want(200, "POST "+members, m{"email": email, "roles": []string{"viewer", "admin"}}).has(`{"role":"admin"}`)
			op.want(200, "PATCH /users/"+email, `{"is_operator":true}`)
		}
	}
	first := "DELETE /users/" + op.proc.Credentials.AdminEmail
	op.want(409, first, nil)
	restore()
	op.want(200, first, nil)
	for _, remove := range []func(int) adminReply{
		func(i int) adminReply { return gateways[i].do("DELETE "+members+"/"+emails[i], nil) },
		func(i int) adminReply {
			return gateways[i].do("POST "+members, m{"email": emails[i], "role": "viewer"})
		},
		func(i int) adminReply { return gateways[i].do("PATCH /users/"+emails[i], `{"is_operator":false}`) },
		func(i int) adminReply { return gateways[i].do("DELETE /users/"+emails[i], nil) },
	} {
		restore()
		wantRace(t, []int{200, 409}, remove)
	}
	op.want(409, "DELETE /tenants/"+slug, nil)
}

func TestLoginResetLinkEndsWhenTheAccountGainsRights(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	second, usersKey := uniqueSlug(), op.scoped("users")
	op.want(201, "POST /clusters", m{"tenant": slug, "slug": second})
	promote := func(email string) { op.want(200, "PATCH /users/"+email, `{"is_operator":true}`) }
	grant := func(email string) {
		op.want(201, "POST /clusters/"+second+"/invites", m{"email": email, "role": "viewer"}).has(`{"status":"added"}`)
	}
	for _, c := range []struct {
		issuer adminClient
		path   string
		gain   func(email string)
	}{
		{admin, "/api/console/members/", promote},
		{admin, "/api/console/members/", grant},
		{usersKey, "/users/", promote},
		{usersKey, "/clusters/" + slug + "/members/", promote},
	} {
		email, _ := op.newMember(slug, "viewer")
		request := "POST " + c.path + email + "/reset"
		token := c.issuer.want(200, request, nil).linkToken()
		c.gain(email)
		op.useLink(404, "reset", token)
		c.issuer.want(403, request, nil)
	}

	leaked := op.want(201, "POST /operator-keys", `{"name":"leaked","scopes":["users"]}`)
	token := op.with(key(leaked.text("key"))).want(201, "POST /users", m{"email": uniqueSlug() + "@example.com", "tenant": slug}).linkToken()
	op.want(200, "DELETE /operator-keys/"+leaked.text("id"), nil)
	op.useLink(404, "reset", token)

	op.exec(t, `SELECT queengate.record_operation(id, NULL, 'user', NULL, 'member_invited', NULL)
		FROM queengate.tenants, generate_series(1, 200) WHERE slug = $1`, slug)
	admin.want(409, "POST /api/console/invites", m{"email": "one-too-many@example.com", "role": "viewer"})
}
