package e2e

import (
	"strings"
	"testing"
)

func TestSignUpIsOffByDefault(t *testing.T) {
	t.Parallel()
	anyone := shared(t).asOperator(t).anonymous()
	if r := anyone.get("/auth/config"); strings.Contains(string(r.body), "sign_up") {
		t.Errorf("sign-up is offered: %s", r.body)
	}
	anyone.want(409, "POST /auth/signup", m{"email": "ada@example.com"})
	anyone.want(409, "POST /auth/signup/complete", m{"token": "x", "name": "Acme", "plan": "free"})
}
