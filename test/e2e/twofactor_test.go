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
