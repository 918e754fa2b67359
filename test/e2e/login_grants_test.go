package e2e

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// In these tests Mallory administers only the tenant's first cluster, and is shown every link that she issues.

func TestLoginLimitedKeyCannotReachAnOperator(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	issued := op.want(201, "POST /operator-keys", `{"name":"people","scopes":["users"]}`)
	limited := op.with(key(issued.text("key")))
	invite := func(email string) string {
		return limited.want(201, "POST /clusters/"+slug+"/invites", m{"email": email, "role": "viewer"}).linkToken()
	}
	reset, _ := op.newMember(slug, "viewer")
	op.useLink(200, "reset", limited.want(200, "POST /users/"+reset+"/reset", nil).linkToken())
	created, invited := uniqueSlug()+"@example.com", uniqueSlug()+"@example.com"
	limited.want(201, "POST /users", m{"email": created, "tenant": slug, "password": memberPassword})
	op.useLink(200, "invite", invite(invited))
	for _, email := range []string{reset, created, invited} {
		op.want(409, "PATCH /users/"+email, `{"is_operator":true}`)
		op.want(200, "POST /clusters/"+slug+"/members", m{"email": email, "role": "producer"})
	}

	pending := invite(uniqueSlug() + "@example.com")
	op.exec(t, "UPDATE queengate.operator_keys SET expires_at = now() WHERE id = $1", issued.text("id"))
	op.useLink(404, "invite", pending)
	op.want(409, "POST /clusters/"+slug+"/members", m{"email": created, "role": "admin"})
	op.useLink(200, "reset", op.want(200, "POST /users/"+created+"/reset", nil).linkToken())
	op.want(200, "PATCH /users/"+created, `{"is_operator":true}`)
}
