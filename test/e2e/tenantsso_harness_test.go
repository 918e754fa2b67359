//go:build system

package e2e

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/smtptest"
)

const (
	providerSecret  = "hunter2-of-the-client"
	providerNetwork = "QUEENGATE_GATEWAY_ISSUER_NETWORKS=127.0.0.1/32"
	discoveryPath   = "/.well-known/openid-configuration"
)

// rogueProvider is an OpenID provider that asserts whatever a test asks for. Its authorization code is the ID token.
type rogueProvider struct {
	*httptest.Server

	mu       sync.Mutex
	key      ed25519.PrivateKey          // changed only between logins
	requests map[string]int              // by path, since the last call of misbehave
	document m                           // overrides fields of the discovery document
	handlers map[string]http.HandlerFunc // override paths
}

func newRogueProvider(t *testing.T) *rogueProvider {
	p := &rogueProvider{requests: map[string]int{}}
	p.rotateKey()
	p.Server = httptest.NewServer(p)
	t.Cleanup(p.Close)
	return p
}

// misbehave replaces all earlier overrides.
func (p *rogueProvider) misbehave(document m, handlers map[string]http.HandlerFunc) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.document, p.handlers = document, handlers
	clear(p.requests)
}

func (p *rogueProvider) rotateKey() (old ed25519.PrivateKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	old = p.key
	_, p.key, _ = ed25519.GenerateKey(nil)
	return old
}

func (p *rogueProvider) requestCounts() map[string]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.requests)
}

func (p *rogueProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	document, handler, key := p.document, p.handlers[r.URL.Path], p.key
	p.requests[r.URL.Path]++
	p.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	var out m
	switch _, secret, _ := r.BasicAuth(); {
	case handler != nil:
		handler(w, r)
		return
	case r.URL.Path == discoveryPath:
		out = m{
			"issuer": p.URL, "authorization_endpoint": p.URL + "/authorize", "token_endpoint": p.URL + "/token", "jwks_uri": p.URL + "/keys",
			"id_token_signing_alg_values_supported": []string{"EdDSA", "none", "HS256"},
		}
		maps.Copy(out, document)
	case r.URL.Path == "/keys":
		out = m{"keys": []m{{"kty": "OKP", "crv": "Ed25519", "x": base64.RawURLEncoding.EncodeToString(key.Public().(ed25519.PublicKey))}}}
	case secret != providerSecret:
		w.WriteHeader(http.StatusUnauthorized)
		out = m{"error": "invalid_client", "error_description": "wrong secret " + secret + r.FormValue("client_secret")}
	default:
		out = m{"access_token": "access", "token_type": "Bearer", "id_token": r.FormValue("code")}
	}
	_ = json.NewEncoder(w).Encode(out)
}

// callback returns where the provider sends a browser that has come to loginURL. The claims override those of a correct token.
func (p *rogueProvider) callback(t *testing.T, loginURL string, claims m) string {
	return p.signedCallback(t, loginURL, claims, jwt.SigningMethodEdDSA, p.key)
}

func (p *rogueProvider) signedCallback(t *testing.T, loginURL string, claims m, method jwt.SigningMethod, key any) string {
	t.Helper()
	to, err := url.Parse(loginURL)
	if err != nil || !strings.HasPrefix(loginURL, p.URL+"/authorize?") {
		t.Fatalf("the browser was sent to %s, want the provider", loginURL)
	}
	query := to.Query()
	all := jwt.MapClaims{"iss": p.URL, "aud": query.Get("client_id"), "nonce": query.Get("nonce"), "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(all, claims)
	token, err := jwt.NewWithClaims(method, all).SignedString(key)
	noError(t, err)
	return query.Get("redirect_uri") + "?" + url.Values{"code": {token}, "state": {query.Get("state")}}.Encode()
}

// ssoSettings are those of a gateway at addr that allows providers on its own host.
func ssoSettings(addr string, mail *smtptest.Server) []string {
	settings := []string{"QUEENGATE_LOGIN_PUBLIC_URL=http://" + addr, providerNetwork}
	if mail != nil {
		settings = append(settings, "QUEENGATE_SMTP_ADDR="+mail.Addr, "QUEENGATE_SMTP_FROM=queues@example.com", "QUEENGATE_SMTP_TLS=off")
	}
	return settings
}

func startTenantSSO(t *testing.T, mail *smtptest.Server) adminClient {
	addr := testkit.FreeAddr(t)
	return startLogins(t, addr, ssoSettings(addr, mail)...)
}

// ssoTenant is a tenant with a provider, and an owner who has logged in with a password.
type ssoTenant struct {
	op, owner        adminClient
	slug, ownerEmail string
	provider         *rogueProvider
}

func (a adminClient) newSSOTenant(p *rogueProvider) ssoTenant {
	a.t.Helper()
	x := ssoTenant{op: a, slug: uniqueSlug(), provider: p}
	a.want(200, "POST /bootstrap", m{"tenant_slug": x.slug, "cell": "local", "plan": "pro"})
	x.ownerEmail, x.owner = x.newOwner()
	x.configure(200, nil)
	return x
}

func (x ssoTenant) newOwner() (email string, owner adminClient) {
	email, owner = x.op.newMember(x.slug, "admin")
	x.op.want(201, "POST /tenants/"+x.slug+"/owners", m{"email": email})
	return email, owner
}

// configure sets the provider as an operator. The changes override correct settings, and nil leaves a field out.
func (x ssoTenant) configure(status int, changes m) adminReply {
	x.op.t.Helper()
	settings := m{"issuer": x.provider.URL, "client_id": "queengate", "client_secret": providerSecret}
	maps.Copy(settings, changes)
	maps.DeleteFunc(settings, func(_ string, v any) bool { return v == nil })
	return x.op.want(status, "PUT /tenants/"+x.slug+"/sso", settings)
}

// forgetDiscovery restores a correct provider and registers a new client, for which no gateway has cached a discovery document.
func (x ssoTenant) forgetDiscovery() {
	x.op.t.Helper()
	x.provider.misbehave(nil, nil)
	x.configure(200, m{"client_id": rand.Text()})
}

func (x ssoTenant) loginURL() string {
	return x.op.proc.Credentials.GatewayURL + "/auth/sso/" + x.slug + "/start"
}

func (x ssoTenant) lastError() string {
	return decode[struct {
		LastError struct{ Cause string } `json:"last_error"`
	}](x.op.t, x.op.get("/tenants/"+x.slug+"/sso").body).LastError.Cause
}

// visitor is a browser. Its adminClient sends the same cookies.
type visitor struct {
	adminClient
	ssoTenant
	jar *cookiejar.Jar
}

func (x ssoTenant) visitor() visitor {
	jar, _ := cookiejar.New(nil)
	return visitor{x.op.anonymous().with(func(r *http.Request) {
		for _, c := range jar.Cookies(r.URL) {
			r.AddCookie(c)
		}
	}), x, jar}
}

// post keeps the cookies of the response.
func (v visitor) post(status int, path string, body m) adminReply {
	v.t.Helper()
	r := v.want(status, "POST "+path, body)
	v.jar.SetCookies(&url.URL{Scheme: "http", Host: "127.0.0.1"}, (&http.Response{Header: r.header}).Cookies())
	return r
}

func (v visitor) withPassword(email string) visitor {
	v.t.Helper()
	v.post(200, "/auth/login", m{"email": email, "password": memberPassword})
	return v
}

// open returns where an address redirects to.
func (v visitor) open(address string) string {
	v.t.Helper()
	client := http.Client{Jar: v.jar, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	resp, err := client.Get(address)
	noError(v.t, err)
	defer resp.Body.Close()
	return resp.Header.Get("Location")
}

func (v visitor) begin() string { return v.open(v.loginURL()) }

// landsOn expects a page of the dashboard or, for a code that begins with sso_ or totp_, the login page with that error.
func (v visitor) landsOn(page, callback string) visitor {
	v.t.Helper()
	if strings.HasPrefix(page, "sso_") || strings.HasPrefix(page, "totp_") {
		page = "login?error=" + page
	}
	if got, _, _ := strings.Cut(v.open(callback), "&next="); got != "/dashboard/"+page {
		v.t.Fatalf("landed on %s, want /dashboard/%s; last error %q\n%s", got, page, v.lastError(), v.proc.Output())
	}
	return v
}

func (v visitor) signOn(page string, claims m) visitor {
	v.t.Helper()
	return v.landsOn(page, v.provider.callback(v.t, v.begin(), claims))
}

// link links a subject with a link's token or, for "", to the session's account.
func (v visitor) link(page, token, subject string) visitor {
	v.t.Helper()
	return v.landsOn(page, v.provider.callback(v.t, v.post(200, "/auth/sso/link", m{"token": token}).text("url"), m{"sub": subject}))
}

func (v visitor) isLoggedOut() { v.t.Helper(); v.want(401, "GET /auth/me", nil) }

// newLinkedMember returns a viewer who has a password, and has logged in through the provider with their address as the subject.
func (x ssoTenant) newLinkedMember() (email string, v visitor) {
	x.op.t.Helper()
	email, _ = x.op.newMember(x.slug, "viewer")
	return email, x.visitor().withPassword(email).link("account", "", email)
}

// require links the owner, turns on their TOTP and requires single sign-on. It returns their session through the provider.
func (x ssoTenant) require() (owner visitor, code func() string) {
	x.op.t.Helper()
	owner = x.visitor().withPassword(x.ownerEmail).link("account", "", x.ownerEmail)
	code = owner.enableTOTP()
	owner.want(200, "PUT /api/console/sso/required", m{"required": true})
	return owner, code
}

var mailedLink = regexp.MustCompile(`/dashboard/(invite|reset)#(\S+)`)

// takeMail returns all emails once none is queued.
func (a adminClient) takeMail(mail *smtptest.Server) []smtptest.Message {
	a.t.Helper()
	testkit.Eventually(a.t, testkit.Patience, "queued links to be sent", func() (sent bool) {
		noError(a.t, a.db.QueryRow(a.t.Context(), "SELECT NOT EXISTS (TABLE queengate.mail_links)").Scan(&sent))
		return sent
	})
	return mail.Take()
}

// mailedLinks returns the tokens of the links that were mailed since the last call, by "KIND ADDRESS".
func (a adminClient) mailedLinks(mail *smtptest.Server) map[string]string {
	a.t.Helper()
	tokens := map[string]string{}
	for _, email := range a.takeMail(mail) {
		if match := mailedLink.FindStringSubmatch(email.Body); match != nil {
			tokens[match[1]+" "+email.To] = match[2]
		}
	}
	return tokens
}

func randomSubject() string { return rand.Text() }
