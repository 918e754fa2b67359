//go:build system

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"github.com/queengate/queengate/controlplane/login"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestLoginAuthorizationMatrix(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t))
	slug, apiKey := op.newTenant()
	other, _ := op.newTenant()
	_, outsider := op.newMember(other, "admin")
	foreignSession := outsider.get("/auth/sessions").column("id")[0]
	sessions := []adminClient{op.operatorSession()}
	for _, role := range []string{"admin", "producer", "consumer", "viewer"} {
		_, member := op.newMember(slug, role)
		sessions = append(sessions, member)
	}
	noSession := []adminClient{op.anonymous(), op, apiKey, sessions[0].bearer(slug), op.anonymous().with(header("Cookie", "queen_session=x"))}
	// Statuses for an empty body. The four redirecting routes are covered by the single sign-on tests.
	matrix := []struct {
		request       string
		without, with int
	}{
		{"GET /auth/config", 200, 200},
		{"POST /auth/login", 400, 400},
		{"POST /auth/link", 404, 404},
		{"POST /auth/invite", 404, 404},
		{"POST /auth/reset", 404, 404},
		{"POST /auth/forgot", 409, 409},
		{"POST /auth/signup", 409, 409},
		{"POST /auth/signup/link", 409, 409},
		{"POST /auth/signup/complete", 409, 409},
		{"POST /auth/oidc/invite", 404, 404},
		{"POST /auth/oidc/totp", 401, 409},
		{"POST /auth/sso/link", 401, 409},
		{"GET /auth/me", 401, 200},
		{"GET /auth/session-token", 401, 200},
		{"POST /auth/session-token", 401, 200},
		{"POST /auth/password", 401, 400},
		{"POST /auth/leave", 401, 400},
		{"GET /auth/sessions", 401, 200},
		{"DELETE /auth/sessions", 401, 200},
		{"DELETE /auth/sessions/" + foreignSession, 401, 404},
		{"POST /auth/totp/setup", 401, 400},
		{"POST /auth/totp/enable", 401, 409},
		{"POST /auth/totp/recovery-codes", 401, 409},
		{"POST /auth/totp/disable", 401, 400},
		{"POST /auth/logout", 200, 200},
	}
	if len(matrix)+4 != len(login.Routes()) {
		t.Error("the matrix must list every route")
	}
	for _, row := range matrix {
		for _, caller := range noSession {
			caller.want(row.without, row.request, "{}")
		}
		for _, caller := range sessions {
			if !strings.HasPrefix(row.request, "GET") {
				caller.with(header("Sec-Fetch-Site", "same-site")).want(403, row.request, "{}").has(`{"code":"csrf_rejected"}`)
			}
			caller.want(row.with, row.request, "{}")
		}
	}
	outsider.get("/auth/me").has(`{"tenant_slug":%q,"is_operator":false,"clusters":[{"slug":%[1]q,"role":"admin"}]}`, other)
}

func TestLoginAcrossGateways(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t))
	gateways := []callOption{func(*http.Request) {}, op.secondGateway()}
	slug, _ := op.newTenant()
	email, member := op.newMember(slug, "viewer")
	bearer := member.with(gateways[1]).bearer(slug)
	bearer.awaitStatus(200, listQueues)
	member.with(gateways[1]).want(200, "POST /auth/logout", nil)
	bearer.awaitStatus(401, listQueues)

	from := func(i int, format string) adminClient {
		return op.anonymous().with(gateways[i%2], header("X-Forwarded-For", fmt.Sprintf(format, i+1)))
	}
	// Moves the counters that have reached their limit on to the longest delay, which no slow machine outwaits.
	const escalate = "UPDATE queengate.login_attempts SET failures = 30, blocked_until = NULL WHERE blocked_until IS NOT NULL AND failures = $1"
	for _, address := range []string{email, "nobody@example.com"} {
		guess := m{"email": " " + strings.ToUpper(address), "password": otherPassword}
		for i := range 5 {
			from(i, "192.0.2.%d").want(401, "POST /auth/login", guess).has(`{"error":"wrong email address or password"}`)
		}
		op.exec(t, escalate, 5)
		wantRace(t, []int{401, 429, 429, 429, 429, 429}, func(i int) adminReply { return from(i, "192.0.2.%d").do("POST /auth/login", guess) })
		if r := op.tryLogin(429, address, memberPassword); r.header.Get("Retry-After") == "" {
			t.Error("no Retry-After header")
		}
	}
	for i := range 11 { // one IPv6 network tries many accounts
		op.exec(t, escalate, 10)
		from(i, "2001:db8::%d").want(401, "POST /auth/login", m{"email": uniqueSlug(), "password": otherPassword})
	}
	from(11, "2001:db8::%d").want(429, "POST /auth/login", m{"email": uniqueSlug(), "password": otherPassword})

	op.useLink(200, "reset", op.want(200, "POST /users/"+email+"/reset", nil).linkToken())
	op.loggedIn(email, otherPassword)
}

func TestLoginTOTP(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t))
	slug, _ := op.newTenant()
	email, member := op.newMember(slug, "viewer")
	send := func(password, code string) adminReply {
		return op.anonymous().do("POST /auth/login", m{"email": email, "password": password, "code": code})
	}
	const required = `{"code":"totp_required"}`
	code := member.enableTOTP()
	member.want(409, "POST /auth/totp/setup", m{"password": memberPassword})
	send(otherPassword, code()).has(`{"code":"unauthorized"}`)
	once := code()
	wantRace(t, []int{200, 401}, func(int) adminReply { return send(memberPassword, once) })
	member.want(400, "POST /auth/totp/disable", m{"password": memberPassword, "code": once}).has(`{"field":"code"}`)
	member.want(200, "POST /auth/totp/disable", m{"password": memberPassword, "code": code()})
	op.loggedIn(email, memberPassword)

	// The right password alone does not clear the count of wrong codes.
	code = member.enableTOTP()
	op.exec(t, "UPDATE queengate.login_attempts SET failures = 30 WHERE key = queengate.attempt_key('login account', $1)", email)
	send(memberPassword, "").has(required)
	send(memberPassword, "wrong").has(required)
	send(memberPassword, code()).has(`{"code":"rate_limited"}`)

	op.useLink(200, "reset", op.want(200, "POST /users/"+email+"/reset", nil).linkToken())
	send(otherPassword, "").has(required)
	op.want(200, "POST /users/"+email+"/mfa-reset", nil)
	op.loggedIn(email, otherPassword)
}

func TestLoginSurvivesRestartsOfUp(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	options := stack.Options{Dir: dir, DSN: pgtest.DSN(t), Args: []string{"--http", testkit.FreeAddr(t)}}
	s := start(t, options)
	// Make it a data folder of the previous release.
	s.exec(t, "DELETE FROM queengate.users")
	s.stop(t)
	old := s.proc.Credentials
	old.DashboardURL, old.AdminEmail, old.AdminPassword, old.OperatorKey = "", "", "", ""
	text, _ := json.Marshal(old)
	if err := os.WriteFile(filepath.Join(dir, "credentials.json"), text, 0o600); err != nil {
		t.Fatal(err)
	}

	op := start(t, options).asOperator(t)
	first, session := op.proc.Credentials, op.operatorSession()
	if first.AdminKey != old.AdminKey || first.DashboardURL != first.GatewayURL+"/dashboard/" || !strings.Contains(op.proc.Output(), first.AdminPassword) {
		t.Errorf("credentials %+v, banner:\n%s", first, op.proc.Output())
	}
	session.want(200, "POST /auth/password", m{"current_password": first.AdminPassword, "new_password": otherPassword})
	bearer := session.bearer("demo")
	op.stop(t)

	s = start(t, options)
	session.get("/plans")
	bearer.want(200, listQueues, nil)
	op.loggedIn(first.AdminEmail, otherPassword)
	op.get("/operator-keys")
	if s.proc.Credentials.OperatorKey != first.OperatorKey || strings.Contains(s.proc.Output(), first.AdminPassword) {
		t.Errorf("the operator key changed, or the banner shows an outdated password:\n%s", s.proc.Output())
	}
}

func TestLoginOperatorCommand(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t))
	const email = "ops@example.com"
	run := func(args ...string) adminReply {
		return adminReply{reply{body: op.stack.Run(t, append([]string{"operator", "--email", email}, args...)...)}, t}
	}
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte(memberPassword+"\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	op.exec(t, "DELETE FROM queengate.users")
	op.with(key(run("--if-missing", "--password-file", file, "--key", "ci").text("operator_key"))).get("/operator-keys")
	run("--if-missing").has(`{"changed":false}`)
	lost := op.loggedIn(email, memberPassword)
	lost.enableTOTP()

	recovered := op.loggedIn(email, run().text("password"))
	lost.want(401, "GET /auth/me", nil)
	recovered.get("/users?operator=true").has(`{"items":[{"email":%q,"tenant_id":null,"totp_enabled":false}]}`, email)
	bearer := recovered.bearer("demo")
	op.exec(t, "SELECT queengate.revoke_user_tokens($1)", email)
	recovered.want(401, "GET /auth/me", nil)
	bearer.awaitStatus(401, listQueues)
}

func TestLoginUpgradesBcryptHashes(t *testing.T) {
	t.Parallel()
	op, slug := shared(t).asOperator(t), uniqueSlug()
	email := slug + "@example.com"
	old, err := bcrypt.GenerateFromPassword([]byte("short"), bcrypt.DefaultCost)
	if err != nil {
		t.Fatal(err)
	}
	op.exec(t, "SELECT queengate.bootstrap_tenant($1, $1, $1, 'free', 'local', $2, $3)", slug, email, string(old))
	wantRace(t, []int{200, 200, 200, 200, 200, 200, 200}, func(int) adminReply {
		return op.anonymous().do("POST /auth/login", m{"email": email, "password": "short"})
	})
	var hash string
	err = op.db.QueryRow(t.Context(), "SELECT password_hash FROM queengate.users WHERE email = $1", email).Scan(&hash)
	if err != nil || !strings.HasPrefix(hash, "$argon2id$") {
		t.Errorf("hash after a login: %q, %v", hash, err)
	}
}
