package auth

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func errorBody(err error) string { return string(wire.AsError(err).AppendJSON(nil, "id")) }

// tellsNothing reports whether an error's response is that of a request without a credential.
func tellsNothing(err error) bool { return errorBody(err) == errorBody(errUnauthorized) }

func TestARefusedTokenHasAReason(t *testing.T) {
	t.Parallel()
	w := setupExternal(t)
	w.contents.Revoked = []string{issuedID(w.issuer, "revoked")}
	es, past, future := jwt.SigningMethodES256, now.Add(-time.Hour).Unix(), now.Add(time.Hour).Unix()
	forged := func(pairs ...any) string { return sign(t, es, "es", signers().otherES, w.claims(pairs...)) }
	for name, c := range map[string]struct {
		token           string
		reason          wire.TokenReason
		issuer, visible bool
	}{
		"not JSON":           {"a.b.c", wire.TokenMalformed, false, false},
		"a slash after iss":  {w.es(t, "iss", w.provider.URL+"/"), wire.TokenUnknownIssuer, false, false},
		"PS256":              {sign(t, jwt.SigningMethodPS256, "rs", keys().rsa, w.claims()), wire.TokenAlgorithm, true, false},
		"another key id":     {sign(t, es, "new", signers().es, w.claims()), wire.TokenUnknownKey, true, false},
		"forged":             {forged(), wire.TokenSignature, true, false},
		"forged and expired": {forged("exp", past), wire.TokenSignature, true, false},
		"forged and revoked": {forged("jti", "revoked"), wire.TokenSignature, true, false},
		"expired":            {w.es(t, "exp", past), wire.TokenExpired, true, true},
		"nbf ahead":          {w.es(t, "nbf", future), wire.TokenNotYetValid, true, true},
		"iat ahead":          {w.es(t, "iat", future), wire.TokenNotYetValid, true, true},
		"another audience":   {w.es(t, "aud", "wiki"), wire.TokenAudience, true, true},
		"revoked":            {w.es(t, "jti", "revoked"), wire.TokenRevoked, true, true},
		"without exp":        {w.es(t, "exp", nil), wire.TokenMalformed, true, true},
	} {
		_, err := w.ask(c.token, now)
		got, ok := errors.AsType[*TokenRefusal](err)
		if !ok || codeOf(err) != wire.Unauthorized || got.Reason != c.reason || (got.Issuer == w.issuer) != c.issuer {
			t.Errorf("%s: %v, %+v", name, err, got)
			continue
		}
		if c.visible && (!strings.Contains(errorBody(err), reasonMember(c.reason)) || got.Subject != "ci:repo:acme/orders") {
			t.Errorf("%s: the response is %s, and the subject %q", name, errorBody(err), got.Subject)
		}
		if !c.visible && (!tellsNothing(err) || got.Subject != "") {
			t.Errorf("%s: an unverified token gets %s, and sets the subject %q", name, errorBody(err), got.Subject)
		}
	}

	token := w.es(t)
	_, err := w.verifier.Verify(w.snapshot(), Request{Authorization: []byte(token), Tenant: uuid.Nil, Now: now})
	if got, ok := errors.AsType[*TokenRefusal](err); !ok || got.Reason != wire.TokenNoCluster || !tellsNothing(err) {
		t.Errorf("without a cluster: %v", err)
	}
	p, err := w.ask(token, now)
	if err != nil {
		t.Fatal(err)
	}
	if body := errorBody(Allow(w.snapshot(), &p, w.cluster, wire.ClassConsume)); !strings.Contains(body, `"reason":"no_rule"`) {
		t.Errorf("without a rule: %s", body)
	}
	if _, err := w.ask(token, now.Add(2*time.Hour)); !strings.Contains(errorBody(err), `"reason":"expired"`) {
		t.Errorf("a cached token that has expired: %s", errorBody(err))
	}
}

func TestConditionsOfRules(t *testing.T) {
	t.Parallel()
	w := setupExternal(t)
	rules, err := plans.ParseClaimRules([]byte(`[{"extended": {"claim": "repository", "prefix": "acme/", "roles": ["producer"],
		"when": [{"claim": "ref", "prefix": "v"}, {"claim": ["job", "env"], "value": "true"}]}}]`))
	if err != nil {
		t.Fatal(err)
	}
	w.issuer.Rules, w.issuer.Audiences = rules, []string{"first", "queengate"}
	env := func(value any) map[string]any { return map[string]any{"env": value} }
	for name, c := range map[string]struct {
		claims []any
		want   int
	}{
		"all hold":                    {nil, 1},
		"the other audience":          {[]any{"aud", "first"}, 1},
		"only the prefix":             {[]any{"ref", "v"}, 1},
		"an element of a list":        {[]any{"ref", []any{1, "main", "v2"}}, 1},
		"the rule's own prefix fails": {[]any{"repository", "acme-evil/x"}, 0},
		"the prefix in the middle":    {[]any{"ref", "dev1"}, 0},
		"the prefix in another case":  {[]any{"ref", "V1"}, 0},
		"a missing claim":             {[]any{"ref", nil}, 0},
		"an empty claim":              {[]any{"ref", ""}, 0},
		"an empty list":               {[]any{"ref", []any{}}, 0},
		"a nested list":               {[]any{"ref", []any{[]any{"v1"}}}, 0},
		"a number":                    {[]any{"ref", 1}, 0},
		"an object":                   {[]any{"ref", map[string]any{"v1": "v1"}}, 0},
		"a boolean":                   {[]any{"job", env(true)}, 0},
		"null":                        {[]any{"job", env(nil)}, 0},
		"a value is not a prefix":     {[]any{"job", env("true1")}, 0},
	} {
		p, err := w.ask(w.es(t, append([]any{"ref", "v1", "job", env("true")}, c.claims...)...), now)
		if err != nil || len(p.External.Rules) != c.want {
			t.Errorf("%s: %+v, %v; want %d rules", name, p.External, err, c.want)
		}
	}
}

func TestARequiredClaimAlsoMatchesBooleans(t *testing.T) {
	t.Parallel()
	for _, claim := range []any{true, "true", []any{false, true}} {
		if !MeetsRequiredClaim("true", claim) {
			t.Errorf("%#v is refused", claim)
		}
	}
	for _, claim := range []any{false, "false", "true enough", "TRUE", 1.0, nil, map[string]any{"true": true}} {
		if MeetsRequiredClaim("true", claim) {
			t.Errorf("%#v is accepted", claim)
		}
	}
}
