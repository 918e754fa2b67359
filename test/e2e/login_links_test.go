package e2e

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestLoginResetLinkEndsWhenTheAccountGainsRights(t *testing.T) {
	testkit.SkipIfShort(t)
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
