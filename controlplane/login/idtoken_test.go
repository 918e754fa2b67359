package login

import (
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/golang-jwt/jwt/v5"
)

// go-oidc's reasons are recognized by their text, so this test also fails if an update rewords one.
func TestEachRefusedIDTokenHasACauseAndARemedy(t *testing.T) {
	t.Parallel()
	guide, err := os.ReadFile("../../docs/guides/single-sign-on.md")
	must(t, err)
	public, key, err := ed25519.GenerateKey(nil)
	must(t, err)
	_, otherKey, err := ed25519.GenerateKey(nil)
	must(t, err)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/keys" {
			_, _ = fmt.Fprintf(w, `{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`, base64.RawURLEncoding.EncodeToString(public))
		}
	}))
	defer server.Close()

	type claims = jwt.MapClaims
	sign := func(method jwt.SigningMethod, key any, changes claims) string {
		all := claims{"iss": server.URL, "aud": "queengate", "sub": "1", "nonce": "n", "exp": time.Now().Add(time.Hour).Unix()}
		maps.Copy(all, changes)
		token, err := jwt.NewWithClaims(method, all).SignedString(key)
		must(t, err)
		return token
	}
	with := func(changes claims) string { return sign(jwt.SigningMethodEdDSA, key, changes) }
	verify := func(keysPath, token string) error {
		config := &oidc.Config{ClientID: "queengate", SupportedSigningAlgs: []string{oidc.EdDSA}}
		verifier := oidc.NewVerifier(server.URL, oidc.NewRemoteKeySet(t.Context(), server.URL+keysPath), config)
		_, err := verifyIDToken(t.Context(), verifier, token, "n")
		return err
	}
	must(t, verify("/keys", with(nil)))
	if got := publicCause(verify("/empty", with(nil))); got != "cannot read the signing keys: the response is not valid" {
		t.Errorf("without keys: %s", got)
	}

	unlisted := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"ES256"}`)) + ".e30.AAAA"
	for _, c := range []struct{ token, want string }{
		{"", "the provider sent none"},
		{sign(jwt.SigningMethodHS256, []byte("secret"), nil), "it is signed with a shared secret"},
		{sign(jwt.SigningMethodNone, jwt.UnsafeAllowNoneSignatureType, nil), "it is not signed"},
		{unlisted, "its algorithm is not supported"},
		{"a.b.c.d.e", "it is encrypted or malformed"},
		{sign(jwt.SigningMethodEdDSA, otherKey, nil), "its signature matches none of the provider's keys"},
		{with(claims{"sub": 1}), "its claims are malformed"},
		{with(claims{"_claim_names": claims{"groups": ""}}), "its claims are malformed"},
		{with(claims{"_claim_names": claims{"groups": "elsewhere"}}), "its claims are malformed"},
		{with(claims{"iss": "oidc: expected audience"}), "it has another issuer"},
		{with(claims{"aud": "other"}), "it is for another client"},
		{with(claims{"exp": time.Now().Add(-time.Hour).Unix()}), "it has expired"},
		{with(claims{"nbf": time.Now().Add(time.Hour).Unix()}), "it is not valid yet"},
		{with(claims{"nonce": "other"}), "it has the wrong nonce"},
		{with(claims{"sub": ""}), "it has no subject"},
	} {
		if got := publicCause(verify("/keys", c.token)); !strings.HasPrefix(got, "cannot verify the ID token: "+c.want) {
			t.Errorf("the cause is %q, want %q", got, c.want)
		}
		if !strings.Contains(strings.ToLower(string(guide)), c.want) {
			t.Errorf("the guide has no remedy for %q", c.want)
		}
	}
}
