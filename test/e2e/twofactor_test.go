package e2e

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

const (
	putTwoFactor = "PUT /api/console/two-factor"
	totpRequired = `{"required": true}`
)

// wantEnrolment checks that a session gives access to nothing but the user's own account.
func (a adminClient) wantEnrolment() {
	a.t.Helper()
	a.get("/auth/me").has(`{"totp_setup_required": true, "clusters": []}`)
	for _, request := range []string{"GET /auth/session-token", "GET /api/console/overview"} {
		a.want(403, request, nil).has(`{"code": "totp_setup_required"}`)
	}
}

func TestRequiredSecondFactorBlocksUntilEnrolment(t *testing.T) {
	testkit.SkipIfShort(t)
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

func TestRequiredSecondFactorExemptsOperators(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	email, member := op.newMember(slug, "admin")
	op.want(200, "PATCH /users/"+email, m{"is_operator": true})
	op.want(200, "PUT /tenants/"+slug+"/two-factor", totpRequired)
	token := member.bearer(slug)
	token.awaitStatus(200, listQueues)
	op.want(200, "PATCH /users/"+email, m{"is_operator": false})
	token.awaitStatus(401, listQueues)
}
