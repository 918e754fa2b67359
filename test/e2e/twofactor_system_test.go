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

func TestRequiredSecondFactorBlocksUntilEnrolment(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, queues := op.newTenant()
	ownerEmail, owner := op.newMember(slug, "admin")
	op.want(201, "POST /tenants/"+slug+"/owners", m{"email": ownerEmail})
	email, member := op.newMember(slug, "admin")
	token := member.bearer(slug)
	other, _ := op.newTenant()
	_, neighbour := op.newMember(other, "admin")

	owner.want(409, putTwoFactor, totpRequired)
	token.awaitStatus(200, listQueues)
	owner.enableTOTP()
	owner.get("/api/console/two-factor/missing").has(`{"items": [{"email": %q, "user_agent": "Go-http-client/1.1"}]}`, email)
	owner.want(200, putTwoFactor, totpRequired)
	owner.get("/api/console/audit?action=totp_requirement_set").has(`{"items": [{"actor_name": %q, "meta": {"to": true}}]}`, ownerEmail)
	token.awaitStatus(401, listQueues)
	member.want(401, "GET /api/console/overview", nil)
	queues.awaitPush(201)
	neighbour.get("/api/console/overview")

	member = op.loggedIn(email, memberPassword)
	secondDevice := op.loggedIn(email, memberPassword)
	op.exec(t, "SELECT queengate.sweep_logins()")
	member.wantEnrolment()
	code := member.enableTOTP()
	member.get("/api/console/overview")
	secondDevice.want(401, "GET /api/console/overview", nil)
	token = member.bearer(slug)
	token.awaitStatus(200, listQueues)

	member.want(200, "POST /auth/totp/disable", m{"password": memberPassword, "code": code()})
	token.awaitStatus(401, listQueues)
	op.loggedIn(email, memberPassword).wantEnrolment()
	invited := owner.register(uniqueSlug() + "@example.com")
	invited.wantEnrolment()

	// The only owner loses their device.
	op.want(200, "POST /users/"+ownerEmail+"/mfa-reset", nil)
	owner = op.loggedIn(ownerEmail, memberPassword)
	owner.want(403, putTwoFactor, `{"required": false}`)
	owner.enableTOTP()
	owner.want(200, putTwoFactor, `{"required": false}`)
	invited.get("/api/console/overview")
}
