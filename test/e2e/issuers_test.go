//go:build system

package e2e

import (
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

const localIssuers = "QUEENGATE_GATEWAY_ISSUER_NETWORKS=127.0.0.0/8"

// signingKey is a provider's key with the id "k".
type signingKey struct{ ed25519.PrivateKey }

func newSigningKey(t *testing.T) signingKey {
	_, private, err := ed25519.GenerateKey(nil)
	noError(t, err)
	return signingKey{private}
}

func (k signingKey) jwk() m {
	return m{"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": base64.RawURLEncoding.EncodeToString(k.Public().(ed25519.PublicKey))}
}

// issuerTenant is a tenant with one cluster of the same slug, and a provider that serves discovery and one key.
type issuerTenant struct {
	t       *testing.T
	op      adminClient
	cluster *cluster
	url     string
	key     signingKey
	down    atomic.Bool
}

func newIssuerTenant(t *testing.T, s *system) *issuerTenant {
	w := &issuerTenant{t: t, op: s.asOperator(t), cluster: s.newCluster(t, ""), key: newSigningKey(t)}
	provider := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if w.down.Load() {
			rw.WriteHeader(http.StatusBadGateway)
			return
		}
		own := "http://" + r.Host
		_ = json.NewEncoder(rw).Encode(m{"issuer": own, "jwks_uri": own, "keys": []m{w.key.jwk()}})
	}))
	t.Cleanup(provider.Close)
	w.url = provider.URL
	return w
}

func (w *issuerTenant) path() string { return "/tenants/" + w.cluster.slug + "/issuers/corp" }

// settings returns an issuer that makes the subject "job" an admin, with changes.
func (w *issuerTenant) settings(changes m) m {
	settings := m{"issuer": w.url, "audience": "q", "rules": []m{{"claim": "sub", "value": "job", "roles": []string{"admin"}}}}
	maps.Copy(settings, changes)
	return settings
}

func (w *issuerTenant) put(changes m) adminReply {
	w.t.Helper()
	saved := w.op.want(200, "PUT "+w.path(), w.settings(changes))
	w.cluster.settle(w.t)
	return saved
}

func (w *issuerTenant) token(k signingKey, changes m) string {
	claims := jwt.MapClaims{"iss": w.url, "aud": "q", "sub": "job", "jti": uuid.NewString(), "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(claims, changes)
	return token(w.t, jwt.SigningMethodEdDSA, k.PrivateKey, claims, "kid", "k")
}

// as returns a client that sends a token to the cluster on the shared host.
func (w *issuerTenant) as(k signingKey, changes m) adminClient {
	return w.op.with(key(w.token(k, changes)), header(wire.HeaderActCluster, w.cluster.slug))
}

func TestIssuers(t *testing.T) {
	// Not parallel, because its subtests are: see stack.ReserveCore.
	s := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}, Env: []string{localIssuers}})
	for name, test := range map[string]func(*issuerTenant){
		"validation":     issuerSettingsAreChecked,
		"warnings":       issuerMistakesGetAWarning,
		"conditions":     issuerConditionsAndAudiencesApply,
		"inline keys":    issuerInlineKeysApply,
		"booleans":       rulesKeepBooleansAndStringsApart,
		"common issuers": commonIssuersCanBeUsed,
		"rule names":     refusalsNameTheRules,
		"shown subject":  aSubjectIsRevokedAsShown,
		"key state":      issuersReportFailedFetches,
		"audit":          editsOfRulesAreAudited,
		"removal":        removingAMemberNamesTheirIssuers,
		"refusals":       refusedTokensAreExplained,
		"console":        tokensReadLimitsAndMetrics,
		"kafka":          kafkaFollowsTheIssuersRules,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newIssuerTenant(t, s))
		})
	}
}

func issuerSettingsAreChecked(w *issuerTenant) {
	rule := func(members m) m {
		members["roles"] = []string{"viewer"}
		return m{"rules": []m{members}}
	}
	when := func(conditions ...m) m { return rule(m{"claim": "c", "value": "v", "when": conditions}) }
	keys := func(keys ...m) m { return m{"jwks": m{"keys": keys}} }
	private, forEncryption := w.key.jwk(), m{"kty": "OKP", "crv": "X25519", "use": "enc"}
	private["d"] = "AAAA"
	huge := m{"kty": "RSA", "e": "AQAB", "n": strings.Repeat("_", 4096)}
	for field, all := range map[string][]m{
		"audience": {
			{"audience": ""},
			{"audience": []string{}},
			{"audience": []string{"a", ""}},
			{"audience": 1},
			{"audience": []any{"a", 1}},
			{"audience": slices.Repeat([]string{"a"}, 65)},
			{"audience": []string{"a", strings.Repeat("a", 513)}},
		},
		"rules[0]": {
			rule(m{"claim": "c"}), rule(m{"claim": "c", "value": "v", "prefix": "p"}), rule(m{"claim": "c", "value": false, "prefix": "p"}),
		},
		"rules[0].claim": {
			rule(m{"claim": "", "value": "v"}), rule(m{"claim": []string{}, "value": "v"}),
			rule(m{"claim": slices.Repeat([]string{"a"}, 9), "value": "v"}),
		},
		"rules[0].value": {rule(m{"claim": "c", "value": 1}), rule(m{"claim": "c", "value": ""}), rule(m{"claim": "c", "value": []string{"v"}})},
		"rules[0].roles": {{"rules": []m{{"claim": "c", "value": "v", "roles": []string{}}}}},
		"rules[0].clusters": {
			rule(m{"claim": "c", "value": "v", "clusters": []string{}}), rule(m{"claim": "c", "value": "v", "clusters": []string{"A"}}),
			rule(m{"claim": "c", "value": "v", "clusters": slices.Repeat([]string{"a"}, 65)}),
		},
		"rules[0].when[0].claim":   {when(m{"claim": 1, "value": "v"})},
		"algorithms[0]":            {{"algorithms": []string{"HS256"}}},
		"issuer":                   {{"issuer": "sts.example.com"}, {"issuer": "sts ", "jwks_url": w.url}, {"issuer": "", "jwks_url": w.url}},
		"rules[0].prefix":          {rule(m{"claim": "c", "prefix": ""})},
		"rules[0].when":            {when(slices.Repeat([]m{{"claim": "d", "value": "v"}}, 9)...)},
		"rules[0].when[0]":         {when(m{"claim": "d"}), when(m{"claim": "d", "value": "v", "prefix": "p"})},
		"rules[0].when[0].not":     {when(m{"claim": "d", "value": "v", "not": true})},
		"rules[0].limits.max_keys": {rule(m{"name": "n", "claim": "c", "value": "v", "limits": m{"max_keys": 1}})},
		"jwks.keys":                {{"jwks": m{"keys": []m{}}}},
		"jwks": {
			keys(w.key.jwk(), private), keys(w.key.jwk(), m{"kty": "oct", "k": "AAAA"}), keys(w.key.jwk(), huge), keys(forEncryption),
			keys(slices.Repeat([]m{w.key.jwk()}, 1000)...),
			{"jwks": m{"keys": []m{w.key.jwk()}}, "jwks_url": w.url},
			{"jwks": m{"keys": []m{w.key.jwk()}}, "algorithms": []string{"RS256"}},
		},
	} {
		for _, changes := range all {
			w.op.want(400, "PUT "+w.path(), w.settings(changes)).has(`{"field": %q}`, field)
		}
	}

	const repeated = `{"issuer": "https://id.test", "audience": "q",
		"rules": [{"claim": "c", "value": "v", "roles": ["viewer"], "when": [{"claim": "d", "value": "v"}], "when": []}]}`
	_, admin := w.op.newMember(w.cluster.slug, "admin")
	const twice = `{"field": "rules[0].when", "error": "rules[0].when: is given more than once; keep only one"}`
	w.op.want(400, "PUT "+w.path(), repeated).has(twice)
	admin.want(400, "PUT /api/console/issuers/corp", repeated).has(twice)

	restricted := m{"name": "ci", "claim": "c", "prefix": "p", "only": m{"consume": []string{"a"}}, "limits": m{"max_req_per_sec": 5}}
	for _, changes := range []m{
		{"audience": "1"},
		{"audience": []string{"a"}},
		{"audience": []string{"b", "a"}},
		keys(w.key.jwk(), forEncryption),
		rule(m{"claim": "c", "value": false}), when(m{"claim": "d", "value": true}),
		rule(restricted), when(m{"claim": []string{"a", "b"}, "prefix": "p"}),
	} {
		want, err := json.Marshal(changes)
		noError(w.t, err)
		w.op.want(200, "PUT "+w.path(), w.settings(changes))
		if got := w.op.get(w.path()).has("%s", want); got.text("jwks_url") != "" {
			w.t.Errorf("unexpected jwks_url in %s", got.body)
		}
	}
}

func issuerMistakesGetAWarning(w *issuerTenant) {
	other, _ := w.op.newTenant()
	for _, c := range []struct {
		rule    m
		warning string
	}{
		{m{"claim": "https://example.com/roles", "clusters": []string{w.cluster.slug}}, ""},
		{m{"claim": []string{"kubernetes.io", "namespace"}}, ""},
		{m{"claim": "realm_access.roles"}, `["realm_access", "roles"]`},
		{m{"when": []m{{"claim": "ref", "value": "refs/tags/*"}}}, "rules[0].when[0]: * is not a wildcard"},
		{m{"clusters": []string{other}}, `no cluster "` + other},
	} {
		rule := m{"claim": "c", "value": "v", "roles": []string{"viewer"}}
		maps.Copy(rule, c.rule)
		w.op.want(200, "PUT "+w.path(), w.settings(m{"rules": []m{rule}})).warnsOf(c.warning)
		w.op.get(w.path()).warnsOf(c.warning)
	}
}

var taggedReleases = m{
	"claim": "repository", "value": "acme/orders", "when": []m{{"claim": "ref", "prefix": "refs/tags/v"}}, "roles": []string{"producer"},
}

func issuerConditionsAndAudiencesApply(w *issuerTenant) {
	w.put(m{"audience": []string{"client-a", "client-b"}, "rules": []m{taggedReleases}})
	cognito := func(client, ref string) adminClient {
		return w.as(w.key, m{"aud": nil, "token_use": "access", "client_id": client, "repository": "acme/orders", "ref": ref})
	}
	second := cognito("client-b", "refs/tags/v2")
	second.pushOne(201)
	cognito("client-a", "refs/tags/v1").pushOne(201)
	cognito("client-c", "refs/tags/v1").pushOne(401).has(`{"reason": "audience"}`)
	cognito("client-a", "refs/heads/v1").pushOne(403).has(`{"reason": "no_rule"}`)
	w.put(m{"audience": "client-a", "rules": []m{taggedReleases}})
	second.pushOne(401)
}

func issuerInlineKeysApply(w *issuerTenant) {
	inline := newSigningKey(w.t)
	w.put(m{"jwks": m{"keys": []m{inline.jwk()}}})
	ofInline := w.as(inline, nil)
	ofInline.pushOne(201)
	w.as(w.key, nil).pushOne(401)
	w.put(nil)
	ofInline.pushOne(401)
	w.as(w.key, nil).pushOne(201)
}

func refusedTokensAreExplained(w *issuerTenant) {
	w.put(nil)
	const subject = "repo:acme/orders:ref:refs/heads/main"
	w.op.want(200, "POST "+w.path()+"/revoke", m{"subject": subject})
	w.cluster.settle(w.t)
	for _, c := range []struct {
		client          adminClient
		status          int
		reason          string
		listed, visible bool
	}{
		{w.op.with(key(w.token(w.key, nil))), 401, "no_cluster", false, false},
		{w.as(w.key, m{"iss": w.url + "/"}), 401, "unknown_issuer", true, false},
		{w.as(newSigningKey(w.t), nil), 401, "signature", true, false},
		{w.as(w.key, m{"exp": 1}), 401, "expired", true, true},
		{w.as(w.key, m{"sub": subject}), 401, "revoked", true, true},
		{w.as(w.key, m{"sub": "other"}), 403, "no_rule", true, true},
	} {
		response := c.client.pushOne(c.status)
		if got := response.text("reason"); c.visible && got != c.reason || !c.visible && got != "" {
			w.t.Errorf("%s: the response is %s", c.reason, response.body)
		}
		id := response.text("request_id")
		refusal := w.op.get("/refusals/"+id).has(`{"reason": %q}`, c.reason)
		listed := slices.Contains(w.op.get("/refusals?cluster="+w.cluster.slug).column("request_id"), id)
		namesIssuer := c.listed && c.reason != "unknown_issuer"
		if listed != c.listed || (refusal.text("issuer") == "corp") != namesIssuer || strings.Contains(string(refusal.body), "eyJ") {
			w.t.Errorf("%s: listed %t as %s", c.reason, listed, refusal.body)
		}
	}
}

func tokensReadLimitsAndMetrics(w *issuerTenant) {
	w.put(m{"rules": []m{
		{"claim": "sub", "value": "job", "scopes": []string{"read"}},
		{"claim": "sub", "value": "pusher", "scopes": []string{"produce"}},
		{"claim": "sub", "value": "restricted", "scopes": []string{"read"}, "only": m{"consume": []string{"a"}}},
	}})
	other, _ := w.op.newTenant()
	reader := w.as(w.key, nil)
	for _, request := range []string{"GET /api/console/limits", "GET /api/console/metrics"} {
		if body := reader.want(200, request, nil).body; !strings.Contains(string(body), w.cluster.slug) {
			w.t.Errorf("%s is not about the cluster: %s", request, body)
		}
		w.op.with(key(w.token(w.key, nil)), host(w.cluster.slug+".localhost")).want(200, request, nil)
		reader.with(header(wire.HeaderActCluster, other)).want(401, request, nil)
		reader.with(host(other+".localhost")).want(401, request, nil)
		w.as(w.key, m{"exp": 1}).want(401, request, nil).has(`{"reason": "expired"}`)
		w.as(w.key, m{"sub": "pusher"}).want(403, request, nil)
		w.as(w.key, m{"sub": "restricted"}).want(403, request, nil)
	}
	for _, path := range []string{"/api/console/overview", "/api/console/keys", "/api/console/issuers", "/clusters/" + other + "/effective"} {
		reader.want(401, "GET "+path, nil)
	}
	_, member := w.op.newMember(w.cluster.slug, "viewer")
	member.with(key("a.proxy.token")).get("/api/console/limits")

	w.cluster.exec(w.t, "SELECT queengate.set_cluster_status($1::uuid, 'suspended')", w.cluster.id)
	w.cluster.settle(w.t)
	reader.want(403, "GET /api/console/metrics", nil).has(`{"code": "cluster_suspended"}`)
}

func kafkaFollowsTheIssuersRules(w *issuerTenant) {
	k := newKafkaCluster(w.t, w.cluster)
	w.put(m{"audience": []string{"other", "q"}, "rules": []m{taggedReleases}})
	logIn := func(secret string) error {
		login := oauth.Auth{Token: secret, Extensions: map[string]string{"cluster": w.cluster.slug}}
		return k.dialWith(kgo.SASL(login.AsMechanism())).Ping(k.ctx)
	}
	k.ok(logIn(w.token(w.key, m{"repository": "acme/orders", "ref": "refs/tags/v1"})))
	k.ok(logIn(w.cluster.full))
	k.wantErr("an unmet condition", logIn(w.token(w.key, m{"repository": "acme/orders"})), kerr.SaslAuthenticationFailed)
	if err := logIn(w.token(w.key, m{"exp": 1})); err == nil || !strings.Contains(err.Error(), "the token has expired") {
		w.t.Errorf("an expired token: %v", err)
	}
}

func TestAnIssuersKeysOutliveTheGateway(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{Env: []string{localIssuers}})
	known, expired, unknown := newIssuerTenant(t, s), newIssuerTenant(t, s), newIssuerTenant(t, s)
	unknown.put(nil)
	for _, w := range []*issuerTenant{known, expired} {
		w.put(nil)
		w.as(w.key, nil).pushOne(201)
	}
	testkit.Eventually(t, testkit.Patience, "the keys to be saved", func() bool {
		var n int
		noError(t, s.db.QueryRow(t.Context(), "SELECT count(*) FROM queengate.issuer_keys").Scan(&n))
		return n == 2
	})
	s.exec(t, "UPDATE queengate.issuer_keys SET fetched_at = now() - interval '25 hours' WHERE issuer = $1", expired.url)
	for _, w := range []*issuerTenant{known, expired, unknown} {
		w.down.Store(true)
	}

	fresh := known.op.secondGateway()
	known.as(known.key, nil).with(fresh).awaitPush(201)
	known.as(newSigningKey(t), nil).with(fresh).pushOne(401)
	for _, w := range []*issuerTenant{expired, unknown} {
		id := w.as(w.key, nil).with(fresh).pushOne(503).has(`{"code": "keys_unavailable", "retryable": true}`).text("request_id")
		w.op.with(fresh).get("/refusals/"+id).has(`{"issuer": "corp", "cluster": %q, "reason": "keys_unavailable"}`, w.cluster.slug)
	}
}
