//go:build system

package e2e

import (
	"crypto/ed25519"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/queengate/queengate/internal/testkit/smtptest"
)

func wantLinks(t *testing.T, got map[string]string, want ...string) {
	t.Helper()
	if keys := slices.Sorted(maps.Keys(got)); !slices.Equal(keys, want) {
		t.Fatalf("mailed links: got %q, want %q", keys, want)
	}
}

func TestTenantProviderOpensOnlyLinkedAccounts(t *testing.T) {
	t.Parallel()
	mail := smtptest.New(t)
	op, p := startTenantSSO(t, mail), newRogueProvider(t)
	acme, rival := op.newSSOTenant(p), op.newSSOTenant(p) // the same issuer and client
	unlinked, _ := op.newMember(acme.slug, "viewer")
	linked, _ := acme.newLinkedMember()
	outsider, _ := rival.newLinkedMember()
	staff, _ := op.newMember(acme.slug, "viewer")
	op.want(200, "PATCH /users/"+staff, m{"is_operator": true})
	op.exec(t, "SELECT queengate.link_identity(queengate.create_user(id, 'central@example.com'), 'oidc', '1') FROM queengate.tenants WHERE slug = $1", acme.slug)

	// A claimed address opens nothing. Only an ordinary member of the tenant is mailed a link.
	for _, email := range []string{unlinked, outsider, staff, op.proc.Credentials.AdminEmail, "central@example.com", "nobody@example.com", "no address"} {
		acme.visitor().signOn("sso_unlinked", m{"sub": randomSubject(), "email": email, "email_verified": true}).isLoggedOut()
	}
	acme.visitor().signOn("sso_unlinked", m{"sub": outsider, "email": 7}).isLoggedOut()
	links := op.mailedLinks(mail)
	wantLinks(t, links, "reset "+unlinked)
	acme.visitor().signOn("", m{"sub": linked, "email": outsider}).get("/auth/me").has(`{"email": %q, "sso_session": true}`, linked)

	// The mailed link replaces the password, once, and only with a free subject.
	acme.visitor().link("sso_taken", links["reset "+unlinked], linked).isLoggedOut()
	late := acme.visitor()
	lateURL := late.post(200, "/auth/sso/link", m{"token": links["reset "+unlinked]}).text("url")
	acme.visitor().link("", links["reset "+unlinked], "new").get("/auth/me").has(`{"email": %q, "has_local_password": false, "sso_linked": true}`, unlinked)
	op.tryLogin(401, unlinked, memberPassword)
	late.landsOn("sso_link_expired", p.callback(t, lateURL, m{"sub": "late"})).isLoggedOut()

	// A forged or foreign token opens nothing.
	_, otherKey, _ := ed25519.GenerateKey(nil)
	for _, claims := range []m{{"iss": "https://id.invalid"}, {"aud": "other"}, {"nonce": "other"}, {"exp": time.Now().Add(-time.Hour).Unix()}, {"sub": ""}, {"sub": linked + "\x00"}, {"sub": strings.Repeat("s", 256)}} {
		all := m{"sub": linked}
		maps.Copy(all, claims)
		acme.visitor().signOn("sso_provider", all).isLoggedOut()
	}
	for method, key := range map[jwt.SigningMethod]any{jwt.SigningMethodEdDSA: otherKey, jwt.SigningMethodNone: jwt.UnsafeAllowNoneSignatureType, jwt.SigningMethodHS256: []byte(providerSecret)} {
		v := acme.visitor()
		v.landsOn("sso_provider", p.signedCallback(t, v.begin(), m{"sub": linked}, method, key)).isLoggedOut()
	}

	// A callback needs the browser, tenant and provider with which its flow began, and works once.
	v := acme.visitor()
	callback := p.callback(t, v.begin(), m{"sub": outsider})
	acme.visitor().landsOn("sso_expired", callback)
	_, query, _ := strings.Cut(callback, "?")
	v.landsOn("sso_expired", op.get("/tenants/"+rival.slug+"/sso").text("redirect_uri")+"?"+query).isLoggedOut()
	v.landsOn("sso_failed", op.proc.Credentials.GatewayURL+"/auth/oidc/callback?"+query)
	v.landsOn("sso_expired", strings.Replace(callback, "state=", "state=x", 1))
	v.landsOn("sso_unlinked", callback).landsOn("sso_expired", callback)
	v = rival.visitor()
	callback = p.callback(t, v.begin(), m{"sub": outsider})
	rival.configure(200, m{"client_id": "other"})
	v.landsOn("sso_expired", callback)

	// It never replaces another person's session, but may renew one's own.
	v = acme.visitor().withPassword(outsider).signOn("sso_other_user", m{"sub": linked})
	v.get("/auth/me").has(`{"email": %q}`, outsider)
	acme.visitor().withPassword(linked).signOn("", m{"sub": linked}).signOn("", m{"sub": linked})

	// Once the operator's provider is no longer accepted, its users need a link too.
	acme.require()
	acme.visitor().signOn("sso_unlinked", m{"sub": "central", "email": "central@example.com"})
	wantLinks(t, op.mailedLinks(mail), "reset central@example.com")

	// A slug that spells another tenant's id does not capture its address.
	id := op.get("/tenants/" + acme.slug).text("id")
	op.exec(t, "UPDATE queengate.tenants SET slug = $1 WHERE slug = $2", id, rival.slug)
	if to := acme.visitor().open(op.get("/tenants/" + acme.slug + "/sso").text("login_url")); !strings.Contains(to, id) {
		t.Errorf("the login URL leads to %s", to)
	}
	for _, unknown := range []string{"demo", "nobody", "%00", "%ff"} {
		acme.visitor().landsOn("sso_unknown", op.proc.Credentials.GatewayURL+"/auth/sso/"+unknown+"/start")
	}
}

func TestTenantIdentityIsLinkedOnlyByItsHolder(t *testing.T) {
	t.Parallel()
	op, p := startTenantSSO(t, nil), newRogueProvider(t)
	acme, rival := op.newSSOTenant(p), op.newSSOTenant(newRogueProvider(t))

	// A session must be fresh, still open, and not an operator's.
	email, _ := op.newMember(acme.slug, "viewer")
	v := acme.visitor()
	v.post(401, "/auth/sso/link", m{})
	v.withPassword(email)
	loginURL := v.post(200, "/auth/sso/link", m{}).text("url")
	op.exec(t, "UPDATE queengate.sessions SET created_at = now() - interval '6 minutes' WHERE user_id = $1", v.get("/auth/me").text("user_id"))
	v.post(403, "/auth/sso/link", m{}).has(`{"code": "fresh_login_required"}`)
	v.post(200, "/auth/logout", m{})
	v.landsOn("sso_link_expired", p.callback(t, loginURL, m{"sub": "s"}))
	loginURL = v.withPassword(email).post(200, "/auth/sso/link", m{}).text("url")
	op.want(200, "PATCH /users/"+email, m{"is_operator": true})
	v.landsOn("sso_link_refused", p.callback(t, loginURL, m{"sub": "s"})).post(409, "/auth/sso/link", m{})
	acme.visitor().post(409, "/auth/sso/link", m{"token": op.want(200, "POST /users/"+email+"/reset", nil).linkToken()})

	// The cookie cannot be made to state a link.
	v = acme.visitor()
	callback := p.callback(t, v.begin(), m{"sub": "s"})
	gateway, _ := url.Parse(callback)
	flow := v.jar.Cookies(gateway)[0]
	v.jar.SetCookies(gateway, []*http.Cookie{{Name: flow.Name, Path: "/", Value: flow.Value[:20] + "AAAA" + flow.Value[24:]}})
	v.landsOn("sso_expired", callback)

	// An invitation creates an account, and opens no existing one. Another tenant's reset link leads to that tenant's provider.
	acme.visitor().link("sso_link_refused", acme.owner.invite(rival.ownerEmail), "s").isLoggedOut()
	free, _ := op.newMember(rival.slug, "viewer")
	op.want(200, "DELETE /tenants/"+rival.slug+"/people/"+free, nil)
	acme.visitor().post(409, "/auth/sso/link", m{"token": acme.owner.invite(free)})
	foreign := acme.visitor().post(200, "/auth/sso/link", m{"token": op.want(200, "POST /users/"+free+"/reset", nil).linkToken()}).text("url")
	if !strings.HasPrefix(foreign, rival.provider.URL) {
		t.Errorf("another tenant's reset link leads to %s", foreign)
	}

	// Whoever was shown the link may hold the identity, so the account gains no right beyond theirs, and its address can be reclaimed.
	_, admin := op.newMember(acme.slug, "admin")
	token := admin.invite("kim@example.com")
	acme.visitor().post(200, "/auth/sso/link", m{"token": token}).shows(t, 200, "prompt=login")
	acme.visitor().withPassword(acme.ownerEmail).link("sso_other_user", token, "kim")
	acme.visitor().link("", token, "kim").get("/auth/me").has(`{"email": "kim@example.com", "has_local_password": false}`)
	acme.owner.get("/api/console/people/kim@example.com").has(`{"sso_linked": true}`)
	op.want(201, "POST /clusters", m{"tenant": acme.slug, "slug": "prod"})
	op.want(409, "POST /clusters/prod/members", m{"email": "kim@example.com", "role": "viewer"})
	op.want(201, "POST /users", m{"email": "kim@example.com", "tenant": rival.slug, "reclaim_email": true})
	acme.visitor().signOn("sso_unlinked", m{"sub": "kim"})
}

func TestTenantIdentityFollowsANewAddress(t *testing.T) {
	t.Parallel()
	op := startTenantSSO(t, nil)
	acme := op.newSSOTenant(newRogueProvider(t))
	old, _ := acme.newLinkedMember()
	owner, _ := acme.require()
	invitation := owner.invite("married@example.com")
	acme.visitor().link("sso_taken", invitation, old)
	owner.want(200, "DELETE /api/console/people/"+old, nil)
	before := acme.visitor().signOn("", m{"sub": old})
	acme.visitor().link("", invitation, old).get("/auth/me").has(`{"email": "married@example.com"}`)
	before.isLoggedOut()
}

func TestTenantIdentityEndsWithItsSessions(t *testing.T) {
	t.Parallel()
	op, p := startTenantSSO(t, nil), newRogueProvider(t)
	acme, rival := op.newSSOTenant(p), op.newSSOTenant(p)
	for _, event := range []struct {
		name string
		ends bool
		run  func(email string, v visitor)
	}{
		{"a changed password", false, func(_ string, v visitor) {
			v.want(200, "POST /auth/password", m{"current_password": memberPassword, "new_password": otherPassword})
		}},
		{"a new secret, claim and plan", false, func(string, visitor) {
			op.want(200, "PATCH /clusters/"+acme.slug, m{"plan": "free"})
			acme.configure(200, m{"client_secret": nil, "join": m{"cluster": acme.slug, "role": "viewer"}})
			acme.configure(200, nil)
		}},
		{"a reset", true, func(email string, _ visitor) {
			op.useLink(200, "reset", op.want(200, "POST /users/"+email+"/reset", nil).linkToken())
		}},
		{"another subject", true, func(email string, _ visitor) { acme.visitor().withPassword(email).link("account", "", "other") }},
		{"operator rights", true, func(email string, _ visitor) { op.want(200, "PATCH /users/"+email, m{"is_operator": true}) }},
		{"another tenant", true, func(email string, v visitor) {
			v.want(200, "POST /auth/leave", m{"confirm": acme.slug})
			op.anonymous().want(200, "POST /auth/invite", m{"token": rival.owner.invite(email), "password": memberPassword})
			rival.visitor().signOn("sso_unlinked", m{"sub": email})
		}},
		{"another client", true, func(string, visitor) { acme.configure(200, m{"client_id": "other"}) }},
		{"a removed provider", true, func(string, visitor) {
			acme.owner.want(200, "DELETE /api/console/sso", nil)
			acme.configure(403, nil).has(`{"code": "feature_gated"}`)
			op.want(200, "PATCH /clusters/"+acme.slug, m{"plan": "pro"})
			acme.configure(200, nil)
		}},
	} {
		t.Log(event.name)
		email, v := acme.newLinkedMember()
		queues := v.bearer(acme.slug)
		if event.run(email, v); event.ends {
			v.isLoggedOut()
			queues.awaitStatus(401, listQueues)
			acme.visitor().signOn("sso_unlinked", m{"sub": email})
		} else {
			queues.awaitStatus(200, listQueues)
			acme.visitor().signOn("", m{"sub": email})
		}
	}

	// The second factor applies, and the session keeps its provider through that step.
	email, v := acme.newLinkedMember()
	v.want(200, "POST /auth/totp/setup", m{}) // a fresh login through the provider replaces the password
	code := v.enableTOTP()
	v = acme.visitor().signOn("totp_required", m{"sub": email, "amr": []string{"mfa"}})
	v.isLoggedOut()
	v.post(401, "/auth/sso/link", m{})
	expires, err := time.Parse(time.RFC3339, v.post(200, "/auth/oidc/totp", m{"code": code()}).has(`{"sso_session": true}`).text("expires_at"))
	if left := time.Until(expires); err != nil || left > 12*time.Hour || left < 11*time.Hour {
		t.Errorf("the session lasts %v, want twelve hours; %v", left, err)
	}

	op.exec(t, "SELECT queengate.delete_tenant(id, true) FROM queengate.tenants WHERE slug = $1", acme.slug)
	var left int
	noError(t, op.db.QueryRow(t.Context(), "SELECT (SELECT count(*) FROM queengate.sso_providers) + count(*) FROM queengate.sso_identities").Scan(&left))
	if left != 1 {
		t.Errorf("%d providers and identities are left, want the other tenant's provider", left)
	}
}

func TestTenantProviderInvitesNewcomers(t *testing.T) {
	t.Parallel()
	mail := smtptest.New(t)
	op, p := startTenantSSO(t, mail), newRogueProvider(t)
	p.misbehave(m{"userinfo_endpoint": p.URL + "/userinfo"}, nil) // before a gateway caches the document
	acme := op.newSSOTenant(p)
	acme.configure(400, m{"join": m{"cluster": acme.slug, "role": "admin"}}).has(`{"field": "join.role"}`)
	acme.configure(400, m{"join": m{"cluster": "demo", "role": "viewer"}}).has(`{"field": "join.cluster"}`)
	acme.configure(200, m{"join": m{"cluster": acme.slug, "role": "producer"}, "required_claims": m{"hd": "example.com", "groups": "queues", "staff": "true"}})
	employee := func(email string) m {
		return m{"sub": email, "email": email, "email_verified": false, "hd": "example.com", "groups": []any{m{}, "all", "queues"}, "staff": true}
	}
	for name, value := range (m{"hd": "example.org", "groups": nil, "staff": m{}}) {
		claims := employee("guest@example.org")
		claims[name] = value
		acme.visitor().signOn("sso_denied", claims)
		if !strings.Contains(acme.lastError(), name) {
			t.Errorf("the last error is %q, want the claim %s", acme.lastError(), name)
		}
	}
	removed, _ := op.newMember(acme.slug, "viewer")
	op.want(200, "DELETE /tenants/"+acme.slug+"/people/"+removed, nil)
	for _, email := range []string{"kim@example.com", removed, op.proc.Credentials.AdminEmail} {
		acme.visitor().signOn("sso_unlinked", employee(email))
	}
	links := op.mailedLinks(mail)
	wantLinks(t, links, "invite kim@example.com", "reset "+removed)
	acme.visitor().signOn("sso_unlinked", employee("KIM@example.com"))
	wantLinks(t, op.mailedLinks(mail)) // one is pending
	accept := func(token, email string) adminReply {
		v := acme.visitor()
		return v.landsOn("", p.callback(t, v.post(200, "/auth/sso/link", m{"token": token}).text("url"), employee(email))).get("/auth/me")
	}
	accept(links["invite kim@example.com"], "kim@example.com").has(`{"clusters": [{"roles": ["producer"]}]}`)
	accept(links["reset "+removed], removed).has(`{"clusters": []}`)

	// The address may come from UserInfo, which a known subject does not need.
	p.misbehave(m{"userinfo_endpoint": p.URL + "/userinfo"}, map[string]http.HandlerFunc{"/userinfo": func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte(`{"sub": "lee", "email": "lee@example.com"}`))
	}})
	withoutAddress := func(subject string) m {
		claims := employee(subject)
		delete(claims, "email")
		return claims
	}
	acme.visitor().signOn("sso_unlinked", withoutAddress("lee"))
	wantLinks(t, op.mailedLinks(mail), "invite lee@example.com")
	p.misbehave(m{"userinfo_endpoint": p.URL + "/userinfo"}, map[string]http.HandlerFunc{"/userinfo": http.NotFound})
	acme.visitor().signOn("", withoutAddress("kim@example.com"))

	// An address gets three links an hour, and a provider causes 200.
	member, _ := op.newMember(acme.slug, "viewer")
	for i := range 4 {
		acme.visitor().signOn("sso_unlinked", employee(member))
		if links := op.mailedLinks(mail); (len(links) == 1) != (i < 3) {
			t.Fatalf("login %d caused %d links", i+1, len(links))
		}
	}
	op.exec(t, "UPDATE queengate.login_attempts SET failures = 200 FROM queengate.tenants t WHERE key = queengate.attempt_key('mail sso', t.id::text)")
	acme.visitor().signOn("sso_unlinked", employee("max@example.com"))
	wantLinks(t, op.mailedLinks(mail))
	acme.owner.want(201, "POST /api/console/invites", m{"email": "max@example.com", "role": "viewer"}).has(`{"link": {"mailed": true}}`)
}

func TestTenantSSOBesideTheOperatorsProvider(t *testing.T) {
	t.Parallel()
	s := startSSO(t, providerNetwork)
	acme := s.newSSOTenant(newRogueProvider(t))

	// The address's verified owner does not share an account with whoever linked it from a shown invitation.
	squatter := acme.visitor().link("", acme.owner.invite("kim@example.com"), "squatter")
	s.signOn("1|kim@example.com", "queues").get("/auth/me").has(`{"email": "kim@example.com"}`)
	squatter.isLoggedOut()
	acme.visitor().signOn("sso_unlinked", m{"sub": "squatter"})

	kim := s.signOn("1|kim@example.com", "queues")
	owner, _ := acme.require()
	kim.want(401, "GET /auth/me", nil)
	s.signOn("1|kim@example.com", "login?error=sso_required")
	s.anonymous().want(403, "POST /auth/oidc/invite", m{"token": owner.invite("lee@example.com")}).has(`{"code": "sso_required"}`)
	s.signOn("1|"+acme.ownerEmail, "login?error=totp_required&next=%2Fdashboard%2Fqueues")
}
