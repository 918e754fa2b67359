//go:build system

package e2e

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestLoginsAreAudited(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t))
	slug, _ := op.newTenant()
	other, _ := op.newTenant()
	email, admin := op.newMember(slug, "admin")
	_, otherTenantsAdmin := op.newMember(other, "admin")
	code := admin.enableTOTP()
	logIn := func(status, host int, body m) {
		t.Helper()
		op.exec(t, "DELETE FROM queengate.login_attempts")
		op.anonymous().with(header("X-Forwarded-For", fmt.Sprint("192.0.2.66, 203.0.113.", host))).want(status, "POST /auth/login", body)
	}
	const failures, lastFailure = "/api/console/audit?action=login_failed", "/api/console/audit?action=login_failed&limit=1"
	wantEntries := func(reader adminClient, want int) {
		t.Helper()
		if got := reader.get(failures); len(got.column("id")) != want {
			t.Fatalf("want %d entries, got %s", want, got.body)
		}
		testkit.Eventually(t, testkit.Patience, "the same entries in the feed", func() bool {
			return len(reader.get("/api/console/audit/feed?action=login_failed").column("id")) == want
		})
	}

	logIn(401, 1, m{"email": email, "password": otherPassword})
	logIn(401, 2, m{"email": email, "password": memberPassword}) // only asks for the code
	logIn(200, 3, m{"email": email, "password": memberPassword, "code": code()})
	admin.get("/api/console/audit?limit=2&actor="+email).has(`{"items":[
		{"action":"login","meta":{"method":"password","second_factor":"totp","client":"203.0.113.3"}},
		{"action":"login_failed","target_name":%q,"meta":{"reason":"wrong_password","client":"203.0.113.1"}}]}`, email)

	logIn(401, 4, m{"email": "nobody@example.com", "password": otherPassword})
	op.get("/audit?limit=1&action=login_failed").has(`{"items":[{"actor":"system","meta":{"client":"203.0.113.4"}}]}`)
	op.want(201, "POST /users", m{"email": "staff@example.com", "tenant": slug, "is_operator": true, "password": memberPassword})
	logIn(401, 5, m{"email": "staff@example.com", "password": otherPassword})
	logIn(200, 5, m{"email": "staff@example.com", "password": memberPassword})
	admin.get("/api/console/audit?action=login&limit=1").has(`{"items":[{"actor_name":%q}]}`, email)
	wantEntries(admin, 1)

	// A flood becomes a summary, which appears when its hour is over and hides no other reason.
	op.exec(t, "SELECT queengate.record_login_failure(id, 'wrong_password', '198.51.100.' || n) FROM queengate.users, generate_series(1, 209) n WHERE email = $1", email)
	logIn(401, 6, m{"email": email, "password": memberPassword, "code": "wrong"})
	admin.get(lastFailure).has(`{"items":[{"meta":{"reason":"wrong_totp","client":"203.0.113.6"}}]}`)
	wantEntries(admin, 11)
	op.exec(t, "UPDATE queengate.login_failures SET at = at - interval '1 hour'")
	logIn(401, 7, m{"email": email, "password": otherPassword})
	summary := admin.get(lastFailure).has(`{"items":[{"meta":{"summary":true,"count":200}}]}`)
	if clients := decode[struct{ Items []struct{ Meta m } }](t, summary.body).Items[0].Meta["clients"].([]any); len(clients) != 20 {
		t.Errorf("the summary lists %d clients, want 20", len(clients))
	}
	wantEntries(otherTenantsAdmin, 0)

	op.exec(t, "UPDATE queengate.login_failures SET at = at - interval '13 months'")
	admin.want(400, "POST /auth/password", m{"current_password": otherPassword, "new_password": otherPassword})
	op.exec(t, "SELECT queengate.sweep_records()")
	wantEntries(admin, 1)
}

func TestChangesAreAuditedWithTheClientAddress(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t))
	slug, _ := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	from := header("X-Forwarded-For", "203.0.113.7")
	admin, visitor := admin.with(from), op.anonymous().with(from)
	admin.ownKey(slug).with(from).want(201, "POST /api/console/keys", `{"name":"second","scopes":["read"]}`)
	admin.want(200, "PUT /api/console/issuers/ci", `{"issuer":"https://id.invalid","audience":"q","rules":[]}`)
	visitor.want(200, "POST /auth/invite", m{"token": admin.invite("new@example.com"), "password": memberPassword})
	reset := admin.want(200, "POST /api/console/members/new@example.com/reset", nil).linkToken()
	visitor.want(200, "POST /auth/reset", m{"token": reset, "password": otherPassword})
	admin.enableTOTP()
	for _, action := range []string{"api_key_issued", "api_key_issued&actor=user", "issuer_set", "cluster_role_granted", "password_changed", "totp_enabled"} {
		admin.get("/api/console/audit?limit=1&action=" + action).has(`{"items":[{"meta":{"client":"203.0.113.7"}}]}`)
	}

	office := header("X-Forwarded-For", "198.51.100.9")
	op.want(201, "POST /users", m{"email": "staff@example.com", "tenant": slug, "is_operator": true, "password": memberPassword})
	op.loggedIn("staff@example.com", memberPassword).with(office).ownKey(slug)
	op.with(office).usingNewKey(slug, `"scopes": ["read"]`)
	if log := admin.get("/api/console/audit").body; bytes.Contains(log, []byte("198.51.100.9")) {
		t.Errorf("the tenant can read an operator's address: %s", log)
	}
	op.with(office).scoped("audit").get("/audit?limit=1").has(`{"items":[{"meta":{"client":"198.51.100.9"}}]}`)
}
