package login

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"golang.org/x/oauth2"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/wire"
)

const (
	tenantPrefix = "/auth/sso/"

	// At each gateway, so many logins of a tenant can talk to its provider, and so many can wait for that.
	maxProviderCalls   = 8
	maxProviderWaiters = 256
	maxProviderWait    = 4 * time.Second
	providerTimeout    = 10 * time.Second // of one request
	discoveryTTL       = 10 * time.Second

	maxEndpointLength = 2000
	maxSubjectLength  = 255
)

var (
	errNoProvider   = wire.Errorf(wire.Conflict, "your organization has not set up single sign-on")
	errProviderBusy = &wire.Error{Code: wire.RateLimited, Detail: "too many logins are waiting for the identity provider; try again", RetryAfter: maxProviderWait}
)

// tenantProvider is a tenant's own identity provider. Its settings are not cached, so a change applies to the next request at every gateway.
type tenantProvider struct {
	ID             uuid.UUID
	TenantID       uuid.UUID `json:"tenant_id"`
	Issuer         string
	ClientID       string            `json:"client_id"`
	Secret         []byte            // encrypted
	RequiredClaims map[string]string `json:"required_claims"`
}

const selectProviders = `SELECT id, tenant_id, issuer, client_id, encode(client_secret, 'base64') AS secret, required_claims FROM queengate.sso_providers`

// findProvider returns the provider of the tenant whose id the query selects, or errNoProvider.
func (c *call) findProvider(selectTenant string, arg any) (tenantProvider, error) {
	p, err := value[tenantProvider](c.ctx, c.db, `SELECT to_jsonb(p) FROM (`+selectProviders+` WHERE tenant_id = (`+selectTenant+`)) p`, arg)
	if errors.Is(err, pgx.ErrNoRows) || err == nil && c.opts.PublicURL == "" {
		return p, errNoProvider
	}
	return p, err
}

// providerOfPath never reads an id as a slug, which another tenant could have chosen.
func (c *call) providerOfPath() (tenantProvider, error) {
	ref := strings.ToLower(c.r.PathValue("tenant"))
	if id, err := uuid.Parse(ref); err == nil && id.String() == ref {
		return c.findProvider(`$1`, id)
	}
	if checkText("tenant", ref, maxNameLength) != nil {
		return tenantProvider{}, errNoProvider
	}
	return c.findProvider(`SELECT id FROM queengate.tenants WHERE slug = $1::text`, ref)
}

func (c *call) providerOfUser(user uuid.UUID) (tenantProvider, error) {
	return c.findProvider(`SELECT tenant_id FROM queengate.users WHERE id = $1 AND NOT is_operator`, user)
}

func (c *call) providerOfLink(token string) (tenantProvider, error) {
	return c.findProvider(`SELECT coalesce(c.tenant_id, u.tenant_id) FROM queengate.valid_link($1) l
		LEFT JOIN queengate.clusters c ON c.id = l.cluster_id LEFT JOIN queengate.users u ON u.id = l.user_id AND NOT u.is_operator`, Token(token).Hash())
}

// SSOAddresses returns where a tenant's members start a login through its own provider, and where that provider sends them back.
func (s *Service) SSOAddresses(tenant uuid.UUID) (loginURL, redirectURI string) {
	base := s.opts.PublicURL + tenantPrefix + tenant.String()
	return base + "/start", base + "/callback"
}

// PrepareSSO checks a tenant's issuer by reading its discovery document, and returns the client secret as it is stored, or nil for "".
// Refusals are *wire.Error.
func (s *Service) PrepareSSO(ctx context.Context, tenant uuid.UUID, issuer, secret string) ([]byte, error) {
	if s.opts.PublicURL == "" {
		return nil, wire.Errorf(wire.Conflict, "single sign-on needs the setting login.public_url; ask the operator")
	}
	if err := s.opts.Fetcher.CheckURL(issuer); err != nil {
		return nil, badField("issuer", "is not usable: %v", err)
	}
	if strings.Contains(issuer, "?") {
		return nil, badField("issuer", "must not have a query")
	}
	release, err := s.awaitProviderSlot(ctx, tenant, "")
	if err != nil {
		return nil, err
	}
	defer release()
	if _, err := s.connect(tenantProvider{TenantID: tenant, Issuer: issuer}).discover(ctx); err != nil {
		return nil, badField("issuer", "is not usable: %s", publicCause(err))
	}
	if secret == "" {
		return nil, nil
	}
	return s.secretKeys.Encrypt(tenant.String(), []byte(secret)), nil
}

// connect returns a client of the provider, without its secret. TrustEmail is safe, because the address only receives a link.
func (s *Service) connect(p tenantProvider) *provider {
	_, redirectURI := s.SSOAddresses(p.TenantID)
	return &provider{
		OIDC: OIDC{Issuer: p.Issuer, ClientID: p.ClientID, TrustEmail: true}, redirectURL: redirectURI,
		client: &http.Client{Transport: s.opts.Fetcher, Timeout: providerTimeout}, checkURL: s.opts.Fetcher.CheckURL,
	}
}

// failureRecorder keeps the error of the last request, because go-oidc reports a failed request for keys only as text.
type failureRecorder struct {
	http.RoundTripper
	last error
}

func (r *failureRecorder) RoundTrip(req *http.Request) (resp *http.Response, _ error) {
	resp, r.last = r.RoundTripper.RoundTrip(req)
	return resp, r.last
}

// awaitProviderSlot bounds the requests to a tenant's provider. Anyone can cause them, so clients take turns.
func (s *Service) awaitProviderSlot(ctx context.Context, tenant uuid.UUID, client string) (release func(), err error) {
	stored, _ := s.providerSlots.LoadOrStore(tenant, fair.NewSemaphore[string](maxProviderCalls, 1, maxProviderWaiters, nil))
	slots := stored.(*fair.Semaphore[string])
	if !slots.Enter(client, 0, maxProviderWait, ctx.Done()) {
		return nil, errProviderBusy
	}
	return slots.Leave, nil
}

// recentDiscovery is a result of discovery that is less than discoveryTTL old.
type recentDiscovery struct {
	provider uuid.UUID
	document *discoveryDocument
	err      error
}

// recentDocument returns the provider's discovery document, and records a new failure to read it. Anyone can start a login and
// cause its callback, so failures are cached too: otherwise a flood could make the provider throttle the gateway.
func (c *call) recentDocument(p tenantProvider) (*discoveryDocument, error) {
	stored, _ := c.discoveries.Load(p.TenantID)
	if recent, ok := stored.(*recentDiscovery); ok && recent.provider == p.ID {
		return recent.document, recent.err
	}
	document, err := c.connect(p).discover(c.ctx)
	if err != nil {
		c.recordProviderError(p, err)
	}
	cache, recent := &c.discoveries, &recentDiscovery{p.ID, document, err}
	cache.Store(p.TenantID, recent)
	time.AfterFunc(discoveryTTL, func() { cache.CompareAndDelete(p.TenantID, recent) })
	return document, err
}

// claimScopes returns the listed scopes that have the name of a required claim. Some providers send a claim only for its scope,
// and many refuse a scope that they do not know.
func (p tenantProvider) claimScopes(document *discoveryDocument) (scopes []string) {
	for name := range p.RequiredClaims {
		if slices.Contains(document.Scopes, name) && !slices.Contains(baseScopes, name) {
			scopes = append(scopes, name)
		}
	}
	slices.Sort(scopes)
	return scopes
}

// checkEndpoints keeps a document from sending browsers to a javascript: URL. The Fetcher checks the other endpoints again when it connects.
func checkEndpoints(op *oidc.Provider, checkURL func(string) error) error {
	var document map[string]any
	if err := op.Claims(&document); err != nil {
		return err
	}
	keys, _ := document["jwks_uri"].(string)
	for _, endpoint := range [][2]string{
		{"authorization_endpoint", op.Endpoint().AuthURL}, {"token_endpoint", op.Endpoint().TokenURL}, {"jwks_uri", keys}, {"userinfo_endpoint", op.UserInfoEndpoint()},
	} {
		name, address := endpoint[0], endpoint[1]
		if len(address) > maxEndpointLength {
			return publicError(name + " is too long")
		}
		if err := checkURL(address); err != nil && (address != "" || name != "userinfo_endpoint") {
			return publicError(name + ": " + err.Error())
		}
	}
	return nil
}

// checkToken applies the tenant's rules to a verified ID token, and returns the login page's error code with its cause.
func (p tenantProvider) checkToken(token *oidc.IDToken) (code string, err error) {
	var claims map[string]any
	if checkText("sub", token.Subject, maxSubjectLength) != nil || token.Claims(&claims) != nil {
		return "sso_provider", publicError("the ID token has no usable subject")
	}
	for name, want := range p.RequiredClaims {
		if !auth.MeetsRequiredClaim(want, claims[name]) {
			return "sso_denied", publicError(fmt.Sprintf("the ID token lacks the required value of the claim %q", name))
		}
	}
	return "", nil
}

// publicError is a cause that quotes no response.
type publicError string

func (e publicError) Error() string { return string(e) }

var oauthErrorCode = regexp.MustCompile(`^[a-z_]{1,40}$`)

// publicCause explains a failed exchange to the tenant and the log. The libraries' errors quote responses, which could hold a secret or
// come from an internal server.
func publicCause(err error) string {
	cause := "the response is not valid"
	if e, ok := errors.AsType[publicError](err); ok {
		cause = e.Error()
	} else if e, ok := errors.AsType[net.Error](err); ok && e.Timeout() {
		cause = "timed out"
	} else if e, ok := errors.AsType[bearer.FetchError](err); ok {
		cause = e.Error()
	} else if e, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		if cause = e.ErrorCode; !oauthErrorCode.MatchString(cause) {
			cause = fmt.Sprint("status ", e.Response.StatusCode)
		}
	} else if _, ok := errors.AsType[*oidc.IssuerMismatchError](err); ok {
		cause = "it names another issuer; the two must match exactly, including a trailing slash"
	}
	if e, ok := errors.AsType[stepError](err); ok {
		return "cannot " + e.step + ": " + cause
	}
	return cause
}

// refusalOf describes the error in a callback's query.
func refusalOf(query url.Values) error {
	if code := query.Get("error"); oauthErrorCode.MatchString(code) {
		return publicError("the provider refused the login: " + code)
	}
	return publicError("the provider refused the login")
}
