package e2e

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestLoginNamesBadFields(t *testing.T) {
	t.Parallel()
	anyone := shared(t).asOperator(t).anonymous()
	for body, field := range map[string]string{
		`{"email":"a\u0000@b","password":"x"}`: "email",
		`{"email":"a@b"}`:                      "password",
		`{"email":"a@b","password":12}`:        "password",
		`{"Email":"a@b"}`:                      "Email",
	} {
		anyone.want(400, "POST /auth/login", body).has(`{"field":%q}`, field)
	}
	anyone.want(400, "POST /auth/login", `{"email":"a@b","email":"c@d","password":"x"}`)
	anyone.want(413, "POST /auth/login", m{"password": strings.Repeat("x", 20_000)})
	anyone.want(405, "GET /auth/logout", nil)
	anyone.want(404, "GET /auth/nothing", nil)
}

func TestLoginRevocationEndsCookieAndBearer(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	for request, body := range map[string]any{
		"POST /auth/logout":                 nil,
		"DELETE /auth/sessions":             nil,
		"DELETE /auth/sessions/SESSION":     nil,
		"POST /auth/password":               m{"current_password": memberPassword, "new_password": otherPassword},
		"POST /users/EMAIL/sessions/revoke": nil,
		"POST /users/EMAIL/mfa-reset":       nil,
		"DELETE /users/EMAIL":               nil,
		"POST /tenants/SLUG/tokens/revoke":  nil,
	} {
		slug, _ := op.newTenant()
		email, session := op.newMember(slug, "viewer")
		id, bearer := op.get("/users/" + email + "/sessions").column("id")[0], session.bearer(slug)
		bearer.awaitStatus(200, listQueues)
		caller, second := op, op.loggedIn(email, memberPassword)
		if request == "POST /auth/logout" {
			caller = session
		} else if strings.Contains(request, "/auth/") {
			caller = second
		}
		caller.want(200, strings.NewReplacer("SESSION", id, "EMAIL", email, "SLUG", slug).Replace(request), body)
		session.want(401, "GET /api/console/overview", nil)
		bearer.awaitStatus(401, listQueues)
		if strings.Contains(request, "/auth/") {
			second.get("/auth/sessions").has(`{"items":[{"current":true,"address":"127.0.0.1"}]}`)
		} else if strings.HasPrefix(request, "POST") {
			op.loggedIn(email, memberPassword).bearer(slug).want(200, listQueues, nil)
		}
	}
}

func TestLoginExpires(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	_, member := op.newMember(slug, "viewer")
	const expire = "UPDATE queengate.sessions SET expires_at = now() + $2::text::interval WHERE id = $1"
	id := member.get("/auth/sessions").column("id")[0]
	op.exec(t, expire, id, "60s")
	if token := decode[wire.SessionToken](t, member.get("/auth/session-token").body); token.ExpiresIn > 60 {
		t.Errorf("a token of %d s outlives its session", token.ExpiresIn)
	}
	op.exec(t, expire, id, "0s")
	member.want(401, "GET /auth/me", nil)
}

func TestLoginDashboardReadsBypassThePlan(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug := uniqueSlug()
	op.want(201, "POST /plans", m{"code": slug, "limits": m{"max_req_per_sec": 0.001, "req_burst": 2}})
	apiKey := op.with(key(op.want(200, "POST /bootstrap", m{"tenant_slug": slug, "cell": "local", "plan": slug}).text("api_key")))
	_, admin := op.newMember(slug, "admin")
	_, viewer := op.newMember(slug, "viewer")
	bearer := admin.bearer(slug)
	for range 10 {
		bearer.awaitStatus(200, listQueues)
	}
	bearer.pushOne(201)
	bearer.get("/api/v1/pop/queue/orders?wait=false")
	bearer.pushOne(429)
	apiKey.want(429, listQueues, nil)
	bearer.want(200, listQueues, nil)
	op.operatorSession().bearer(slug).want(200, listQueues, nil)
	viewer.bearer(slug).pushOne(403)
	admin.bearer("demo").want(403, listQueues, nil)
	admin.want(401, listQueues, nil) // the cookie alone

	// An invalid read is charged too. It needs no database, so it outruns the budget's refill on a busy machine as well.
	for range 5000 {
		if r := bearer.do("GET /api/v1/dlq?limit=many", nil); r.status != 400 {
			r.has(`{"code":"rate_limited","limit":{"name":"dashboard"}}`)
			return
		}
	}
	t.Error("the dashboard's reads have no limit")
}
