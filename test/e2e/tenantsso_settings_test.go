//go:build system

package e2e

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/smtptest"
)

func TestTenantProviderSettings(t *testing.T) {
	t.Parallel()
	mail := smtptest.New(t)
	op, p := startTenantSSO(t, mail), newRogueProvider(t)
	free, _ := op.newTenant()
	id := op.get("/tenants/" + free).text("id")
	base := op.proc.Credentials.GatewayURL + "/auth/sso/" + id
	unset := fmt.Sprintf(`{"redirect_uri":"%s/callback","login_url":"%[1]s/start","available":false}`, base)
	if got := strings.TrimSpace(string(op.get("/tenants/" + free + "/sso").body)); got != unset {
		t.Errorf("without a provider: got %s, want %s", got, unset)
	}
	ssoTenant{op: op, slug: free, provider: p}.configure(403, nil).has(`{"code": "feature_gated"}`)
	op.want(404, "DELETE /tenants/"+free+"/sso", nil)

	acme := op.newSSOTenant(p)
	member, _ := op.newMember(acme.slug, "admin")
	for _, document := range []m{
		{"issuer": p.URL + "/"},
		{"issuer": providerSecret},
		{"authorization_endpoint": "javascript:alert(1)"},
		{"authorization_endpoint": ""},
		{"token_endpoint": "file:///etc/passwd"},
		{"jwks_uri": nil},
		{"userinfo_endpoint": "gopher://id.invalid"},
		{"padding": strings.Repeat("x", 64<<10)},
	} {
		p.misbehave(document, nil)
		if r := acme.configure(400, nil).has(`{"field": "issuer"}`); strings.Contains(string(r.body), providerSecret) {
			t.Errorf("the response quotes the provider: %s", r.body)
		}
	}
	p.misbehave(nil, map[string]http.HandlerFunc{discoveryPath: http.NotFound})
	acme.configure(400, nil).shows(t, 400, "status 404")
	p.misbehave(nil, nil)
	acme.configure(400, m{"issuer": "https://accounts.google.com"}).has(`{"field": "required_claims"}`)
	acme.configure(400, m{"required_claims": m{"hd": ""}}).has(`{"field": "required_claims"}`)
	acme.configure(400, m{"client_id": "other", "client_secret": nil}).has(`{"field": "client_secret"}`)
	acme.configure(400, m{"issuer": newRogueProvider(t).URL, "client_secret": nil}).has(`{"field": "client_secret"}`)

	const wrongSecret = "expired-of-the-client"
	acme.configure(200, m{"client_secret": wrongSecret}).has(`{"issuer": %q, "client_id": "queengate", "required": false}`, p.URL)
	acme.visitor().signOn("sso_provider", m{"sub": "s"})
	if got := acme.lastError(); got != "cannot redeem the code: invalid_client" {
		t.Errorf("the last error is %q", got)
	}
	var stored string
	noError(t, op.db.QueryRow(t.Context(), "SELECT encode(client_secret, 'escape') FROM queengate.sso_providers").Scan(&stored))
	if all := stored + string(op.get("/tenants/"+acme.slug+"/sso").body) + string(op.get("/audit").body) + op.proc.Output(); strings.Contains(all, "-of-the-client") {
		t.Errorf("a secret was stored in plain text, shown or logged:\n%s", all)
	}

	op.exec(t, "UPDATE queengate.sessions SET created_at = now() - interval '6 minutes'")
	acme.owner.get("/api/console/sso")
	acme.owner.want(403, "DELETE /api/console/sso", nil).has(`{"code": "fresh_login_required"}`)
	acme.owner.want(403, "PUT /api/console/sso", m{}).has(`{"code": "fresh_login_required"}`)
	acme.owner.want(403, "PUT /api/console/sso/required", m{"required": false}).has(`{"code": "fresh_login_required"}`)
	op.want(200, "DELETE /tenants/"+acme.slug+"/sso", nil)
	acme.owner.get("/api/console/audit?action=sso_deleted").has(`{"items": [{"meta": {"issuer": %q}}]}`, p.URL)
	var mails []smtptest.Message
	testkit.Eventually(t, testkit.Patience, "the owner to be told", func() bool {
		op.exec(t, "UPDATE queengate.mailboxes SET due_at = now()")
		mails = append(mails, mail.Take()...)
		return slices.ContainsFunc(mails, func(e smtptest.Message) bool {
			return e.To == acme.ownerEmail && strings.Contains(e.Body, "Single sign-on was removed")
		})
	})
	if slices.ContainsFunc(mails, func(e smtptest.Message) bool { return e.To == member && strings.Contains(e.Body, "ingle sign-on") }) {
		t.Error("a member who is no owner was told")
	}
}

func TestTenantProviderReachesNoInternalAddress(t *testing.T) {
	t.Parallel()
	// The operator allows 127.0.0.1, and not this neighbouring address.
	internal, err := net.Listen("tcp", "127.0.0.2:0")
	noError(t, err)
	var reached atomic.Int32
	go func() {
		for conn, err := internal.Accept(); err == nil; conn, err = internal.Accept() {
			reached.Add(1)
			conn.Close()
		}
	}()
	t.Cleanup(func() { internal.Close() })
	target := "http://" + internal.Addr().String()
	redirect := func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, target, http.StatusTemporaryRedirect)
	}

	op, p := startTenantSSO(t, smtptest.New(t)), newRogueProvider(t)
	acme := op.newSSOTenant(p)
	acme.configure(400, m{"issuer": target}).has(`{"field": "issuer"}`)
	for _, endpoint := range []string{"token_endpoint", "jwks_uri", "userinfo_endpoint"} {
		acme.forgetDiscovery()
		p.misbehave(m{endpoint: target}, nil) // also after the settings were checked
		acme.visitor().landsOn("sso_provider", acme.loginURL())
		acme.configure(400, nil).has(`{"field": "issuer"}`)
	}
	for path, page := range map[string]string{discoveryPath: "sso_provider", "/token": "sso_provider", "/keys": "sso_provider", "/userinfo": "sso_unlinked"} {
		for _, handler := range []http.HandlerFunc{redirect, func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 1<<20+1)) }} {
			acme.forgetDiscovery()
			p.misbehave(m{"userinfo_endpoint": p.URL + "/userinfo"}, map[string]http.HandlerFunc{path: handler})
			if path == discoveryPath {
				acme.visitor().landsOn(page, acme.loginURL())
			} else {
				acme.visitor().signOn(page, m{"sub": "s"})
			}
			if got := acme.lastError(); !strings.Contains(got, "redirect") && !strings.Contains(got, "longer than") {
				t.Errorf("%s: the last error is %q", path, got)
			}
		}
	}
	if n := reached.Load(); n > 0 {
		t.Errorf("the gateway connected to the internal address %d times", n)
	}

	// By default no internal network is allowed, whatever name leads there.
	p.misbehave(nil, map[string]http.HandlerFunc{discoveryPath: func(http.ResponseWriter, *http.Request) { t.Error("the gateway called a loopback address") }})
	strict := startLogins(t, testkit.FreeAddr(t), "QUEENGATE_LOGIN_PUBLIC_URL=https://queues.example")
	strict.want(200, "PATCH /clusters/demo", m{"plan": "pro"})
	byName := strings.Replace(p.URL, "http://127.0.0.1", "https://localhost", 1)
	for issuer, cause := range map[string]string{p.URL: "https://", byName: "not public"} {
		ssoTenant{op: strict, slug: "demo", provider: p}.configure(400, m{"issuer": issuer}).shows(t, 400, cause)
	}
}

func TestStalledTenantProviderHoldsFewRequestsAndNoOtherTenant(t *testing.T) {
	t.Parallel()
	op, p := startTenantSSO(t, nil), newRogueProvider(t)
	acme, rival := op.newSSOTenant(p), op.newSSOTenant(newRogueProvider(t))
	email, _ := acme.newLinkedMember()
	var crowd sync.WaitGroup
	for range 12 { // more than the bound, at a provider that works
		crowd.Go(func() { acme.visitor().signOn("", m{"sub": email}) })
	}
	crowd.Wait()

	callbacks := map[string]visitor{}
	for range 12 {
		v := acme.visitor()
		callbacks[p.callback(t, v.begin(), m{"sub": email})] = v
	}
	var held atomic.Int32
	release := make(chan struct{})
	p.misbehave(nil, map[string]http.HandlerFunc{"/token": func(http.ResponseWriter, *http.Request) {
		held.Add(1)
		<-release
	}})
	pages := make(chan string, 12)
	for callback, v := range callbacks {
		crowd.Go(func() { pages <- v.open(callback) })
	}
	for range cap(pages) - 8 {
		if page := <-pages; !strings.HasSuffix(page, "sso_unavailable") {
			t.Errorf("a login beyond the bound landed on %s", page)
		}
	}
	if n := held.Load(); n != 8 {
		t.Errorf("the provider holds %d requests, want 8", n)
	}
	rival.newLinkedMember()
	op.want(200, "PUT /tenants/"+acme.slug+"/sso/required", m{"required": false})
	close(release)
	crowd.Wait()
}

func TestAnonymousVisitorsCannotFloodATenantProvider(t *testing.T) {
	t.Parallel()
	op := startTenantSSO(t, nil)
	p := newRogueProvider(t)
	acme := op.newSSOTenant(p)
	var requests atomic.Int32
	p.misbehave(nil, map[string]http.HandlerFunc{discoveryPath: func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.WriteHeader(http.StatusTooManyRequests)
	}})
	for range 20 {
		acme.visitor().begin()
	}
	if n, cause := requests.Load(), acme.lastError(); n > 2 || !strings.HasSuffix(cause, "status 429") {
		t.Errorf("20 logins caused %d requests and the error %q", n, cause)
	}
	acme.provider = newRogueProvider(t)
	acme.configure(200, nil)
	acme.newLinkedMember() // the failure does not apply to another provider
}

func TestTenantCallbacksReuseDiscoveryButNotKeys(t *testing.T) {
	t.Parallel()
	p := newRogueProvider(t)
	acme := startTenantSSO(t, nil).newSSOTenant(p)
	email, _ := acme.newLinkedMember()
	oldKey := p.rotateKey()
	acme.visitor().signOn("", m{"sub": email})
	v := acme.visitor()
	v.landsOn("sso_provider", p.signedCallback(t, v.begin(), m{"sub": email}, jwt.SigningMethodEdDSA, oldKey))

	acme.forgetDiscovery()
	p.misbehave(m{"token_endpoint_auth_methods_supported": []string{"client_secret_basic", "client_secret_post"}},
		map[string]http.HandlerFunc{"/token": func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusBadRequest)
			_, _ = w.Write([]byte(`{"error": "invalid_grant"}`))
		}})
	const logins = 20
	start := time.Now()
	for range logins {
		acme.visitor().signOn("sso_provider", nil)
	}
	discoveries := 1 + int(time.Since(start)/(10*time.Second))
	if got := p.requestCounts(); got[discoveryPath] > discoveries || got["/token"] != logins || got["/keys"] != 0 {
		t.Errorf("%d unknown codes caused the requests %v", logins, got)
	}
}

func TestAnotherLoginsFailedDiscoveryDoesNotFailACallback(t *testing.T) {
	t.Parallel()
	p := newRogueProvider(t)
	acme := startTenantSSO(t, nil).newSSOTenant(p)
	email, _ := acme.newLinkedMember()
	v := acme.visitor()
	callback := p.callback(t, v.begin(), m{"sub": email})

	p.misbehave(nil, map[string]http.HandlerFunc{discoveryPath: http.NotFound})
	other := acme.visitor()
	testkit.Eventually(t, testkit.Patience, "the cached document to expire", func() bool {
		return strings.Contains(other.begin(), "error=sso_provider")
	})
	p.misbehave(nil, nil)
	v.landsOn("", callback)
}

func TestRequiredClaimsAskForTheirScopes(t *testing.T) {
	t.Parallel()
	p := newRogueProvider(t)
	p.misbehave(m{"scopes_supported": []string{"openid", "email", "profile", "groups"}}, nil)
	acme := startTenantSSO(t, nil).newSSOTenant(p)
	email, _ := acme.op.newMember(acme.slug, "viewer")
	wantScope := func(loginURL, want string) url.Values {
		t.Helper()
		to, err := url.Parse(loginURL)
		noError(t, err)
		if got := to.Query().Get("scope"); got != want {
			t.Fatalf("%s has the scope %q, want %q", loginURL, got, want)
		}
		return to.Query()
	}
	refusal := func(request url.Values, code string) string {
		return request.Get("redirect_uri") + "?error=" + code + "&state=" + request.Get("state")
	}
	v := acme.visitor()
	v.landsOn("sso_denied", refusal(wantScope(v.begin(), "openid email"), "access_denied"))

	claims := m{"sub": email, "groups": "queues", "hd": "example.com", "email": email}
	acme.configure(200, m{"required_claims": m{"groups": "queues", "hd": "example.com", "email": email}})

	// The client may not request the scope. The second attempt is still a fresh login that links the account.
	v = acme.visitor().withPassword(email)
	first := wantScope(v.post(200, "/auth/sso/link", m{}).text("url"), "openid email groups")
	second := v.open(refusal(first, "invalid_scope"))
	if prompt := wantScope(second, "openid email").Get("prompt"); prompt != "login" {
		t.Errorf("the second attempt has the prompt %q", prompt)
	}
	v.landsOn("sso_expired", refusal(first, "invalid_scope"))
	v.landsOn("account", p.callback(t, second, claims))
	if cause := acme.lastError(); cause != "" {
		t.Errorf("a login that succeeded left the error %q", cause)
	}
	acme.visitor().signOn("", claims)

	// A user who cancels is not sent back to the provider, and neither is one who meets its outage.
	v = acme.visitor()
	v.landsOn("sso_denied", refusal(wantScope(v.begin(), "openid email groups"), "access_denied"))
	v.landsOn("sso_provider", refusal(wantScope(v.begin(), "openid email groups"), "temporarily_unavailable"))

	// The second attempt needs the claims too, and is the last.
	retry := func(v visitor) string {
		return v.open(refusal(wantScope(v.begin(), "openid email groups"), "invalid_request"))
	}
	v = acme.visitor()
	v.landsOn("sso_denied", p.callback(t, retry(v), m{"sub": email, "hd": "example.com", "email": email})).isLoggedOut()
	v.landsOn("sso_denied", refusal(wantScope(retry(v), "openid email"), "access_denied"))
}

func TestOptionalTenantSSOKeepsAnOwnerWithAPassword(t *testing.T) {
	t.Parallel()
	op := startTenantSSO(t, nil)
	acme := ssoTenant{op: op, slug: uniqueSlug(), provider: newRogueProvider(t)}
	op.want(200, "POST /bootstrap", m{"tenant_slug": acme.slug, "cell": "local", "plan": "pro"})
	acme.configure(200, nil)
	invite := func(email, role string) string {
		return op.want(201, "POST /clusters/"+acme.slug+"/invites", m{"email": email, "role": role}).linkToken()
	}
	acme.visitor().post(409, "/auth/sso/link", m{"token": invite("first@example.com", "admin")}).shows(t, 409, "select Link")

	// Only an operator can name an owner who has no password.
	kim := acme.visitor().link("", invite("kim@example.com", "viewer"), "kim")
	op.want(201, "POST /tenants/"+acme.slug+"/owners", m{"email": "kim@example.com"})
	kim.want(409, "DELETE /api/console/sso", nil)
	kim.want(409, "PUT /api/console/sso", m{"issuer": acme.provider.URL, "client_id": "other", "client_secret": providerSecret})
	acme.visitor().link("", invite("second@example.com", "admin"), "second")
	acme.newOwner()
	kim.want(200, "DELETE /api/console/sso", nil)
}

func TestRequiredTenantSSOLocksNobodyOut(t *testing.T) {
	t.Parallel()
	op, p := startTenantSSO(t, nil), newRogueProvider(t)
	acme := op.newSSOTenant(p)
	const requirement = "PUT /api/console/sso/required"
	required := m{"required": true}
	reset := func(email string) string { return op.want(200, "POST /users/"+email+"/reset", nil).linkToken() }

	// The only owner keeps a password, and can require it only after a login through the provider, and with TOTP.
	acme.visitor().post(409, "/auth/sso/link", m{"token": reset(acme.ownerEmail)})
	acme.owner.want(409, requirement, required)
	op.want(409, "PUT /tenants/"+acme.slug+"/sso/required", required)
	acme.visitor().withPassword(acme.ownerEmail).link("account", "", acme.ownerEmail).want(409, requirement, required)

	linked, viaProvider := acme.newLinkedMember()
	unlinked, viaPassword := op.newMember(acme.slug, "viewer")
	careful, withTOTP := op.newMember(acme.slug, "viewer")
	withTOTP.enableTOTP()
	staff, operator := op.newMember(acme.slug, "viewer")
	op.want(200, "PATCH /users/"+staff, m{"is_operator": true})
	queues, apiKey := viaPassword.bearer(acme.slug), op.usingNewKey(acme.slug, `"scopes": ["read"]`)
	owner, code := acme.require()
	owner.want(200, requirement, required) // a repeat changes nothing
	owner.get("/api/console/audit?action=sso_requirement_set").has(`{"items": [{"meta": {"to": true}}]}`)

	viaPassword.want(401, "GET /auth/me", nil)
	queues.awaitStatus(401, listQueues)
	viaProvider.get("/auth/me")
	operator.get("/auth/me")
	apiKey.awaitStatus(200, listQueues)
	for _, email := range []string{linked, unlinked, careful} {
		op.tryLogin(403, email, memberPassword).has(`{"code": "sso_required", "login_url": %q}`, owner.get("/api/console/sso").text("login_url"))
	}
	op.tryLogin(401, unlinked, otherPassword)
	op.loggedIn(staff, memberPassword)
	acme.visitor().post(200, "/auth/link", m{"token": reset(unlinked)}).has(`{"sso_required": true}`)
	acme.visitor().link("", reset(unlinked), unlinked)
	owner.want(200, "DELETE /api/console/people/"+careful, nil)
	if r := acme.visitor().post(200, "/auth/link", m{"token": reset(careful)}); strings.Contains(string(r.body), `"sso_required":true`) {
		t.Error("a removed person is offered no password, which they need to join another organization")
	}
	invitation := owner.invite("kim@example.com")
	op.useLink(403, "invite", invitation).has(`{"code": "sso_required"}`)
	acme.visitor().link("", invitation, "kim")
	acme.configure(409, m{"client_id": "other"})
	owner.want(409, "DELETE /api/console/sso", nil)

	// After a wrong secret or claim, the owner's password and code still work, and so does the repair.
	recovering := acme.visitor()
	for page, wrong := range map[string]m{"sso_provider": {"client_secret": "wrong"}, "sso_denied": {"required_claims": m{"hd": "typo"}}} {
		acme.configure(200, wrong)
		acme.visitor().signOn(page, m{"sub": linked})
		recovering.post(200, "/auth/login", m{"email": acme.ownerEmail, "password": memberPassword, "code": code()})
		recovering.want(200, "PUT /api/console/sso", m{"issuer": p.URL, "client_id": "queengate", "client_secret": providerSecret})
		acme.visitor().signOn("", m{"sub": linked})
	}

	// The last such owner cannot give that up, not even for a co-owner who has only the provider.
	op.want(201, "POST /tenants/"+acme.slug+"/owners", m{"email": linked})
	turnOff := func(status int) {
		recovering.want(status, "POST /auth/totp/disable", m{"password": memberPassword, "code": code()})
	}
	turnOff(409)
	recovering.want(409, "DELETE /api/console/owners/"+acme.ownerEmail, nil)
	acme.visitor().post(409, "/auth/sso/link", m{"token": reset(acme.ownerEmail)})

	// Losing an exemption ends the sessions that needed it.
	secondCode := viaProvider.enableTOTP()
	second := acme.visitor()
	second.post(200, "/auth/login", m{"email": linked, "password": memberPassword, "code": secondCode()})
	turnOff(200)
	recovering.isLoggedOut()
	owner.get("/auth/me")
	op.want(200, "DELETE /tenants/"+acme.slug+"/owners/"+linked, nil)
	second.isLoggedOut()
	op.want(200, "PATCH /users/"+staff, m{"is_operator": false})
	operator.want(401, "GET /auth/me", nil)

	// Now only an operator can help, which needs no provider.
	p.Close()
	op.want(200, "PUT /tenants/"+acme.slug+"/sso/required", m{"required": false})
	op.loggedIn(acme.ownerEmail, memberPassword)
}
