//go:build system

package e2e

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestRequiredSecondFactorOfOperators(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t))
	slug, _ := op.newTenant()
	email, member := op.newMember(slug, "admin")
	op.want(201, "POST /users", m{"email": "lead@example.com", "is_operator": true, "password": memberPassword})
	lead, token := op.loggedIn("lead@example.com", memberPassword), op.operatorSession().bearer(slug)
	lead.want(409, "PUT /two-factor", totpRequired)
	token.awaitStatus(200, listQueues)
	lead.enableTOTP()
	lead.get("/two-factor/missing").has(`{"items":[{"email":%q}]}`, op.proc.Credentials.AdminEmail)
	lead.want(200, "PUT /two-factor", totpRequired)
	token.awaitStatus(401, listQueues)

	blocked := op.operatorSession()
	lead.want(200, "PUT /two-factor", totpRequired) // a repeat does not interrupt an enrolment
	blocked.wantEnrolment()
	blocked.want(403, "POST /clusters/"+slug+"/keys", `{"name":"k","scopes":["read"]}`)
	blocked.want(403, "PUT /two-factor", `{"required": false}`)

	// A member's token must not become an operator's.
	token = member.bearer(slug)
	token.awaitStatus(200, listQueues)
	op.want(200, "PATCH /users/"+email, m{"is_operator": true})
	token.awaitStatus(401, listQueues)
	member = op.loggedIn(email, memberPassword)
	member.wantEnrolment()
	member.enableTOTP()
	member.get("/two-factor").has(totpRequired)

	op.want(200, "PUT /two-factor", `{"required": false}`)
	blocked.get("/tenants")
}
