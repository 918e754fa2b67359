//go:build system

package conformance

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
)

const tokenGuide = "../../docs/guides/company-tokens.md"

// tokenGuideFile returns the code block of the guide whose first line names a file.
func tokenGuideFile(t *testing.T, name string) string {
	t.Helper()
	for _, block := range codeBlock.FindAllStringSubmatch(readText(t, tokenGuide), -1) {
		if first, _, _ := strings.Cut(block[2], "\n"); strings.HasSuffix(first, " "+name) {
			return block[2]
		}
	}
	t.Fatalf("the guide has no file %s", name)
	return ""
}

// addAcme creates the guide's tenant on the plan free, applies a file of its issuers, and returns a key of its cluster.
func (s *server) addAcme(t *testing.T, issuers string) (key string) {
	t.Helper()
	var tenant struct {
		Key string `json:"api_key"`
	}
	s.admin(t, "/bootstrap", fields{"tenant_slug": "acme", "cluster_slug": "acme-prod", "plan": "free", "cell": "local"}, &tenant)
	dir := t.TempDir()
	file, queenctl := filepath.Join(dir, "issuers.yaml"), filepath.Join(dir, "queenctl")
	if err := os.WriteFile(file, []byte(issuers), 0o600); err != nil {
		t.Fatal(err)
	}
	here := project{dir: "."}
	here.run(t, "go", "build", "-ldflags=-s", "-o", queenctl, "../../cmd/queenctl")
	out := here.run(t, "env", "QUEENCTL_URL="+s.url, "QUEENCTL_OPERATOR_KEY="+s.operator, queenctl, "apply", "-f", file, "--yes")
	if strings.Contains(out, "Warning") {
		t.Errorf("the guide's file causes a warning:\n%s", out)
	}
	return tenant.Key
}

// pushWithToken returns the status of a push to the guide's cluster.
func (s *server) pushWithToken(t *testing.T, token, queue string, payload any) int {
	t.Helper()
	api := apitest.Client{URL: s.url, HTTP: &http.Client{Transport: upstream}}
	api.Options = []apitest.Option{apitest.Headers("Authorization", "Bearer "+token, "X-Queen-Act-Cluster", "acme-prod")}
	response, err := api.Try(t.Context(), "POST", "/api/v1/push", fields{"items": []fields{{"queue": queue, "payload": payload}}})
	if err != nil {
		t.Fatal(err)
	}
	return response.Status
}

// providerTokens has the claims of a token that the guide's rule admits, and changes that each make it another service's.
var providerTokens = map[string]struct {
	admitted fields
	others   []fields
}{
	"auth0": {
		fields{
			"iss": "https://acme.eu.auth0.com/", "aud": "https://queues.example.com",
			"sub": "CLIENT_ID@clients", "azp": "CLIENT_ID", "gty": "client-credentials",
		},
		[]fields{{"sub": "OTHER@clients", "azp": "OTHER"}, {"sub": "auth0|6553da60"}},
	},
	"okta": {
		fields{
			"iss": "https://acme.okta.com/oauth2/default", "aud": "api://default", "ver": 1,
			"sub": "CLIENT_ID", "cid": "CLIENT_ID", "scp": []string{"orders.read", "orders.push"},
		},
		[]fields{{"sub": "OTHER", "cid": "OTHER"}, {"scp": []string{"orders.read"}}, {"sub": "ada@example.com", "uid": "00u1"}},
	},
	"entra": {
		fields{
			"iss": "https://login.microsoftonline.com/TENANT_ID/v2.0", "aud": "API_CLIENT_ID", "ver": "2.0", "tid": "TENANT_ID",
			"sub": "OBJECT_ID", "oid": "OBJECT_ID", "azp": "CLIENT_ID", "uti": "a1", "roles": []string{"Orders.Push"},
		},
		[]fields{{"roles": nil}, {"roles": []string{"Orders.Read"}}},
	},
	"cognito": {
		fields{
			"iss": "https://cognito-idp.eu-west-1.amazonaws.com/POOL_ID", "token_use": "access", "version": 2,
			"sub": "CLIENT_ID", "client_id": "CLIENT_ID", "scope": "queues/push",
		},
		[]fields{{"sub": "OTHER_CLIENT_ID", "client_id": "OTHER_CLIENT_ID"}},
	},
	"kubernetes": {
		fields{
			"iss": "https://kubernetes.default.svc.cluster.local", "aud": []string{"queengate"}, "sub": "system:serviceaccount:shop:checkout",
			"kubernetes.io": fields{"namespace": "shop", "serviceaccount": fields{"name": "checkout"}},
		},
		[]fields{{"sub": "system:serviceaccount:shop:checkout-test"}, {"sub": "system:serviceaccount:test:checkout"}},
	},
	"github": {
		fields{
			"iss": "https://token.actions.githubusercontent.com", "aud": "queengate", "sub": "repo:acme@1234/orders@5678:ref:refs/tags/v1.2.0",
			"repository": "acme/orders", "repository_id": "5678", "repository_owner": "acme", "ref": "refs/tags/v1.2.0", "ref_type": "tag",
		},
		[]fields{{"ref": "refs/heads/v1"}, {"ref": "refs/pull/7/merge"}, {"repository_id": "9999"}}, // the last has taken over the name
	},
}

// revokeAsInTheReference sends the body of the reference's example for an issuer of the guide's tenant.
func (s *server) revokeAsInTheReference(t *testing.T, issuer string) {
	t.Helper()
	_, example, _ := strings.Cut(readText(t, "../../docs/reference/credentials.md"), "console POST /issuers/ci/revoke '")
	body, _, _ := strings.Cut(example, "'")
	s.admin(t, "/tenants/acme/issuers/"+issuer+"/revoke", json.RawMessage(body), new(any))
}

// TestRulesOfTheTokenGuide gives every issuer an inline key, so that no provider is contacted.
func TestRulesOfTheTokenGuide(t *testing.T) {
	t.Parallel()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	jwk, err := json.Marshal(fields{"kty": "RSA", "kid": "1", "e": "AQAB", "n": base64.RawURLEncoding.EncodeToString(key.N.Bytes())})
	if err != nil {
		t.Fatal(err)
	}
	var file strings.Builder
	for line := range strings.Lines(tokenGuideFile(t, "providers.yaml")) {
		if !strings.Contains(line, "jwks:") {
			file.WriteString(line)
		}
		if indent, _, isIssuer := strings.Cut(line, " issuer: "); isIssuer {
			fmt.Fprintf(&file, "%s jwks: {keys: [%s]}\n", indent, jwk)
		}
	}
	if n := strings.Count(file.String(), "jwks:"); n != len(providerTokens) {
		t.Fatalf("the guide has %d issuers, and the test has tokens of %d", n, len(providerTokens))
	}
	s := newServer(t)
	s.addAcme(t, file.String())

	issued := time.Now().Unix()
	for provider, tokens := range providerTokens {
		push := func(changes fields) int {
			claims := jwt.MapClaims{"iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix()}
			maps.Copy(claims, tokens.admitted)
			maps.Copy(claims, changes)
			token := jwt.NewWithClaims(jwt.SigningMethodRS256, claims)
			token.Header["kid"] = "1"
			signed, err := token.SignedString(key)
			if err != nil {
				t.Fatal(err)
			}
			return s.pushWithToken(t, signed, "orders", 1)
		}
		testkit.Eventually(t, testkit.Patience, "a push with the token of "+provider, func() bool { return push(nil) == 201 })
		for _, changes := range tokens.others {
			if status := push(changes); status != 403 {
				t.Errorf("%s: a token with %v got %d, want 403", provider, changes, status)
			}
		}
		if provider == "github" {
			s.revokeAsInTheReference(t, provider)
			testkit.Eventually(t, testkit.Patience, "the refusal of the revoked token", func() bool { return push(fields{"iat": issued}) == 401 })
		}
	}
}
