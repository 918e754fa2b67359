//go:build system

package e2e

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/base64"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// This file has subtests of TestIssuers.

func rulesKeepBooleansAndStringsApart(w *issuerTenant) {
	values := []any{true, "true", false}
	for _, value := range values {
		w.put(m{"rules": []m{{"claim": "email_verified", "value": value, "roles": []string{"producer"}}}})
		w.as(w.key, nil).pushOne(403)
		for _, claim := range values {
			status := map[bool]int{true: 201, false: 403}[claim == value]
			w.as(w.key, m{"email_verified": claim}).pushOne(status)
			w.as(w.key, m{"email_verified": []any{m{}, claim}}).pushOne(status)
		}
	}
}

func commonIssuersCanBeUsed(w *issuerTenant) {
	w.put(m{"issuer": "sts.example.com", "jwks_url": w.url})
	w.as(w.key, m{"iss": "sts.example.com"}).pushOne(201)

	// A rotation of two P-384 keys without ids.
	var keys []m
	var signed string
	for range 2 {
		private, err := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
		noError(w.t, err)
		point, err := private.PublicKey.Bytes()
		noError(w.t, err)
		encode := base64.RawURLEncoding.EncodeToString
		keys = append(keys, m{"kty": "EC", "crv": "P-384", "x": encode(point[1:49]), "y": encode(point[49:])})
		claims := jwt.MapClaims{"iss": w.url, "aud": "q", "sub": "job", "exp": time.Now().Add(time.Hour).Unix()}
		signed = token(w.t, jwt.SigningMethodES384, private, claims)
	}
	w.put(m{"jwks": m{"keys": keys}, "algorithms": []string{"ES384"}})
	w.op.with(key(signed), header(wire.HeaderActCluster, w.cluster.slug)).pushOne(201)
}

func refusalsNameTheRules(w *issuerTenant) {
	only := m{"produce": []string{"elsewhere"}}
	w.put(m{"rules": []m{
		{"claim": "sub", "value": "job", "roles": []string{"producer"}, "only": only, "name": "checkout"},
		{"claim": "sub", "value": "job", "roles": []string{"admin"}, "clusters": []string{"other"}},
		{"claim": "sub", "value": "user", "roles": []string{"producer"}, "only": only, "partition_claim": "sub"},
	}})
	for subject, rule := range map[string]string{"job": "checkout", "user": "rules[2]"} {
		id := w.as(w.key, m{"sub": subject}).pushOne(403).text("request_id")
		refusal := w.op.get("/refusals/"+id).has(`{"reason": "restricted", "issuer": "corp", "rules": [%q]}`, rule)
		if !strings.Contains(refusal.text("fix"), "only") {
			w.t.Errorf("the advice is %q", refusal.text("fix"))
		}
	}
}

func aSubjectIsRevokedAsShown(w *issuerTenant) {
	w.put(m{"rules": []m{{"claim": "aud", "value": "q", "roles": []string{"producer"}}}})
	for _, subject := range []string{"corp:job", "corp:"} {
		w.op.want(200, "POST "+w.path()+"/revoke", m{"subject": subject})
	}
	w.cluster.settle(w.t)
	for subject, status := range map[string]int{"job": 401, "corp:job": 401, "corp:": 401, "other": 201} {
		w.as(w.key, m{"sub": subject}).pushOne(status)
	}
}

func issuersReportFailedFetches(w *issuerTenant) {
	state := func() *wire.KeyFetch {
		return decode[wire.List[wire.Issuer]](w.t, w.op.get("/tenants/"+w.cluster.slug+"/issuers").body).Items[0].KeyFetch
	}
	w.down.Store(true)
	w.put(nil)
	if got := state(); got != nil {
		w.t.Errorf("before the first token: %+v", got)
	}
	const cause = "discovery: the response has status 502"
	response := w.as(w.key, nil).pushOne(503)
	if strings.Contains(string(response.body), "discovery") {
		w.t.Errorf("an unverified token learns the cause: %s", response.body)
	}
	w.op.get("/refusals/"+response.text("request_id")).has(`{"reason": "keys_unavailable", "keys_error": %q}`, cause)
	testkit.Eventually(w.t, testkit.Patience, "the failure", func() bool { return state() != nil && state().Error == cause })

	w.down.Store(false)
	testkit.Eventually(w.t, testkit.Patience, "the recovery", func() bool {
		got := state()
		return got.FetchedAt != nil && got.FailedAt == nil && got.Error == ""
	})
}

func editsOfRulesAreAudited(w *issuerTenant) {
	rule := func(value any) m { return m{"claim": "sub", "value": value, "roles": []string{"viewer"}} }
	const github = `repo:acme@1234/orders@5678:ref:refs/tags/v1.2.0 "\`
	restricted := rule(github)
	restricted["only"] = m{"consume": []string{"a"}}
	w.put(m{"rules": []m{rule("kept"), rule("ann@corp")}})
	w.put(m{"rules": []m{restricted, rule("kept")}})
	entries := w.op.get("/audit?action=issuer_set&tenant="+w.cluster.slug).has(`{"items": [
		{"meta": {"rules_added": [{"value": %q, "roles": ["viewer"], "only": {"consume": ["a"]}}], "rules_removed": [{"claim": "sub"}]}},
		{"meta": {"rules_added": [{"value": "kept"}, {"claim": "sub"}], "rules_removed": []}}]}`, github)
	if body := string(entries.body); strings.Contains(body, "ann@") || strings.Count(body, "(email address ") != 2 {
		w.t.Errorf("the address is not replaced: %s", body)
	}
}

func removingAMemberNamesTheirIssuers(w *issuerTenant) {
	slug := w.cluster.slug
	other, colleague := w.op.newMember(slug, "admin")
	email, member := w.op.newMember(slug, "admin")
	colleague.want(200, "PUT /api/console/issuers/others", w.settings(m{"issuer": w.url + "/others"}))
	member.want(200, "PUT /api/console/issuers/corp", w.settings(nil))
	const active, disabled = `{"issuers": [{"name": "corp", "active": true}]}`, `{"issuers": [{"name": "corp", "active": false}]}`
	colleague.get("/api/console/people/" + email).has(active)

	remove := "DELETE /clusters/" + slug + "/members/" + email
	w.op.scoped("users").want(403, remove+"?disable_issuers=true", nil)
	w.op.want(200, remove, nil).has(active)
	w.as(w.key, nil).awaitPush(201)

	w.op.want(200, "POST /clusters/"+slug+"/members", m{"email": email, "role": "admin"})
	w.op.want(201, "POST /clusters", m{"tenant": slug, "slug": slug + "-second"})
	w.op.want(200, "POST /clusters/"+slug+"-second/members", m{"email": email, "role": "admin"})
	colleague.want(403, "DELETE /api/console/members/"+email+"?disable_issuers=true", nil).has(`{"field": "disable_issuers"}`)
	w.op.want(200, "POST /clusters/"+slug+"-second/members", m{"email": other, "role": "admin"})
	w.op.want(200, "DELETE /tenants/"+slug+"/people/"+email+"?disable_issuers=true", nil).has(disabled)
	w.as(w.key, nil).awaitPush(401)
	w.op.get("/tenants/" + slug + "/issuers/others").has(`{"active": true}`)
}
