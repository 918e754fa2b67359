package login

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"

	"github.com/queengate/queengate/internal/testkit"
)

func TestWhichAddressesOfAProviderAreAccepted(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	must(t, err)
	const email = `,"email":"ada@example.com"`
	for _, c := range []struct {
		name, idToken, userInfo string
		trust, accepted         bool
	}{
		{"Entra", email + `,"xms_edov":true`, email, false, true},
		{"Entra, as text", email + `,"xms_edov":"1"`, email, false, true},
		{"Entra, unverified domain", email + `,"xms_edov":false`, email, false, false},
		{"Entra without the optional claim", email, email, false, false},
		{"Entra without the optional claim, trusted", email, email, true, true},
		{"xms_edov does not vouch for UserInfo", `,"xms_edov":true`, email, false, false},
		{"email_verified wins", email + `,"email_verified":false,"xms_edov":true`, email, false, false},
		{"authentik", email + `,"email_verified":false`, email, false, false},
		{"authentik, trusted", email + `,"email_verified":false`, email, true, true},
		{"only in UserInfo", "", email + `,"email_verified":"true"`, false, true},
		{"UserInfo of another subject", "", email + `,"sub":"2"`, true, false},
	} {
		keys := &oidctest.Server{PublicKeys: []oidctest.PublicKey{{PublicKey: key.Public(), KeyID: "k", Algorithm: oidc.RS256}}}
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			issuer := "http://" + r.Host
			w.Header().Set("Content-Type", "application/json")
			switch r.URL.Path {
			case "/.well-known/openid-configuration":
				fmt.Fprintf(w, `{"issuer":%q,"token_endpoint":"%[1]s/token","userinfo_endpoint":"%[1]s/userinfo","jwks_uri":"%[1]s/keys"}`, issuer)
			case "/token":
				claims := fmt.Sprintf(`{"iss":%q,"aud":"queengate","sub":"1","nonce":"n","exp":%d%s}`, issuer, time.Now().Add(time.Hour).Unix(), c.idToken)
				_ = json.NewEncoder(w).Encode(map[string]string{"access_token": "a", "id_token": oidctest.SignIDToken(key, "k", oidc.RS256, claims)})
			case "/userinfo":
				fmt.Fprintf(w, `{"sub":"1"%s}`, c.userInfo)
			default:
				keys.ServeHTTP(w, r)
			}
		}))
		p := newProvider(OIDC{Issuer: server.URL, ClientID: "queengate", TrustEmail: c.trust}, "")
		if who, err := p.identify(t.Context(), "code", url.Values{"verifier": {"verifier"}, "nonce": {"n"}}); err != nil || (who.email != "") != c.accepted {
			t.Errorf("%s: got %+v, %v; want accepted = %v", c.name, who, err, c.accepted)
		}
		server.Close()
	}
}
