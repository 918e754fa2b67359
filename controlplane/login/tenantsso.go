package login

import (
	"context"
	"encoding/base64"
	"errors"
	"net/url"
	"slices"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// tenantFlow is a login in progress at a tenant's provider. Its cookie is encrypted, because it states the right to link an account,
// and is bound to the provider's id, so that no other provider's code is redeemed with it.
type tenantFlow struct {
	Secrets url.Values
	Expires time.Time

	HasClaimScopes bool `json:",omitzero"` // the request to the provider has scopes for required claims

	// To link an account, one of LinkHash and Session is set. User is uuid.Nil for an invitation.
	LinkHash      []byte `json:",omitzero"`
	Session, User uuid.UUID
}

func (f tenantFlow) links() bool { return f.LinkHash != nil || f.Session != uuid.Nil }

// mayRefuseScope reports whether a callback has an error other than those for a user who has cancelled and for an outage.
func mayRefuseScope(query url.Values) bool {
	return query.Has("error") && !slices.Contains([]string{"access_denied", "server_error", "temporarily_unavailable"}, query.Get("error"))
}

// beginTenantFlow returns the provider's login URL. A flow that had scopes for required claims is repeated without them.
func (c *call) beginTenantFlow(p tenantProvider, flow tenantFlow, next string, fresh bool) (to string, err error) {
	release, err := c.awaitProviderSlot(c.ctx, p.TenantID, c.client())
	if err != nil {
		return "", err
	}
	defer release()
	document, err := c.recentDocument(p)
	if err != nil {
		return "", wire.Errorf(wire.BadGateway, "your organization's identity provider is unavailable; try again later, or tell an owner")
	}
	var scopes []string
	if !flow.HasClaimScopes {
		scopes, flow.Expires = p.claimScopes(document), time.Now().Add(ssoTTL)
	}
	flow.HasClaimScopes = len(scopes) > 0
	to, flow.Secrets = authorize(c.connect(p).config(document, scopes...), next, fresh)
	plain, err := json.Marshal(flow)
	c.setCookie(tenantCookie, base64.RawURLEncoding.EncodeToString(c.flowKeys.Encrypt(p.ID.String(), plain)), ssoTTL)
	return to, err
}

// takeTenantFlow returns the browser's flow if the callback belongs to it.
func (c *call) takeTenantFlow(p tenantProvider) (flow tenantFlow, ok bool) {
	stored, err := base64.RawURLEncoding.DecodeString(c.cookie(c.r, tenantCookie))
	if err == nil {
		stored, _, err = c.flowKeys.Decrypt(p.ID.String(), stored)
	}
	if err != nil || json.Unmarshal(stored, &flow) != nil || time.Now().After(flow.Expires) || !isCallbackOf(flow.Secrets, c.r.URL.Query()) {
		return flow, false
	}
	c.clearCookie(tenantCookie)
	return flow, true
}

func (c *call) startTenantSSO() string {
	p, err := c.providerOfPath()
	if err != nil {
		return c.tenantErrorPage(err)
	}
	if to := c.restartAtPublicURL(tenantPrefix + p.TenantID.String() + "/start"); to != "" {
		return to
	}
	query := c.r.URL.Query()
	to, err := c.beginTenantFlow(p, tenantFlow{}, safeNext(query.Get("next")), query.Has("fresh"))
	if err != nil {
		return c.tenantErrorPage(err)
	}
	return to
}

func (c *call) finishTenantSSO() string {
	p, err := c.providerOfPath()
	if err != nil {
		return c.tenantErrorPage(err)
	}
	flow, ok := c.takeTenantFlow(p)
	if !ok {
		return c.loginPage("sso_expired", nil)
	}
	query := c.r.URL.Query()
	// A provider may list a scope that this client must not request, and send the claim without it. Not all report invalid_scope.
	if flow.HasClaimScopes && mayRefuseScope(query) {
		to, err := c.beginTenantFlow(p, flow, flow.Secrets.Get("next"), flow.Secrets.Has("fresh"))
		if err != nil {
			return c.tenantErrorPage(err)
		}
		return to
	}
	// The slot also covers the writes, since a provider can cause logins that cost no password hash.
	release, err := c.awaitProviderSlot(c.ctx, p.TenantID, c.client())
	if err != nil {
		return c.tenantErrorPage(err)
	}
	defer release()
	fail := func(code string, cause error) string {
		c.recordFailure(account{}, ssoFailed)
		c.recordProviderError(p, cause)
		return c.loginPage(code, nil)
	}
	if query.Get("error") == "access_denied" {
		return fail("sso_denied", refusalOf(query))
	} else if query.Has("error") {
		return fail("sso_provider", refusalOf(query))
	}
	secret, _, err := c.secretKeys.Decrypt(p.TenantID.String(), p.Secret)
	if err != nil {
		return fail("sso_provider", publicError("cannot decrypt the client secret; enter it again"))
	}
	document, err := c.recentDocument(p)
	if err != nil { // it may be the failure of someone else's start, and this user cannot repeat the callback
		document, err = c.connect(p).discover(c.ctx)
	}
	if err != nil {
		return fail("sso_provider", err)
	}
	client, requests := c.connect(p), &failureRecorder{RoundTripper: c.opts.Fetcher}
	client.ClientSecret, client.client.Transport = string(secret), requests
	client.discovered.Store(document)
	ctx := context.WithoutCancel(c.ctx) // the request for the keys would outlive a cancellation, and with it the slot
	token, idToken, err := client.redeem(ctx, query.Get("code"), flow.Secrets)
	if err != nil {
		return fail("sso_provider", errors.Join(err, requests.last))
	}
	if code, err := p.checkToken(idToken); err != nil {
		return fail(code, err)
	}
	page, err := c.loginSubject(p, flow, idToken.Subject)
	if errors.Is(err, errUnknownSubject) {
		c.recordFailure(account{}, ssoRefused)
		if err := c.mailSSOLink(p, func() (string, error) { return client.verifiedEmail(ctx, token, idToken) }); err != nil {
			c.opts.Log.Warn("cannot create a link for an unknown identity", "tenant", p.TenantID, "err", err)
		}
		return c.loginPage("sso_unlinked", nil)
	} else if err != nil {
		return c.tenantErrorPage(err)
	}
	return page
}

var errUnknownSubject = errors.New("no account has linked this subject")

// linkedIdentity is a subject's row in sso_identities.
type linkedIdentity struct {
	ID        uuid.NullUUID
	Account   account
	HasRights bool `json:"has_rights"`
}

// findSubject returns the zero value for an unknown subject.
func (c *call) findSubject(p tenantProvider, subject string) (linkedIdentity, error) {
	found, err := value[linkedIdentity](c.ctx, c.db, `SELECT jsonb_build_object('id', i.id, 'account', u, 'has_rights', NOT queengate.may_change_tenant(u.id))
		FROM queengate.sso_identities i JOIN queengate.sso_providers p USING (tenant_id) JOIN queengate.users u ON u.id = i.user_id
		WHERE p.tenant_id = $1 AND p.id = $2 AND i.subject = $3`, p.TenantID, p.ID, subject)
	if errors.Is(err, pgx.ErrNoRows) {
		return found, nil
	}
	return found, err
}

// loginSubject links the subject if the flow asks for that, logs its account in and returns the page to show.
func (c *call) loginSubject(p tenantProvider, flow tenantFlow, subject string) (page string, err error) {
	known, err := c.findSubject(p, subject)
	if err != nil {
		return "", err
	}
	open, err := c.findSession(c.ctx, Token(c.cookie(c.r, sessionCookie)))
	if err != nil && !errors.Is(err, errNoSession) {
		return "", err
	}
	user := known.Account.ID
	if flow.links() {
		user = flow.User
	}
	switch {
	case !flow.links() && !known.ID.Valid:
		return "", errUnknownSubject
	case open.ID != uuid.Nil && open.Method != methodPending && open.Account.ID != user:
		return c.loginPage("sso_other_user", nil), nil
	case known.HasRights && known.Account.ID != user:
		return c.loginPage("sso_taken", nil), nil
	case flow.links():
		err := c.db.exec(c.ctx, `SELECT queengate.link_sso_identity($1, $2, $3, $4, $5) FROM queengate.act_from($6)`,
			p.TenantID, p.ID, subject, flow.LinkHash, flow.Session, c.clientAddr().String())
		if err == nil {
			known, err = c.findSubject(p, subject)
		}
		if err != nil {
			return "", err
		}
	}
	c.ssoIdentity = known.ID
	page = c.startSSOSession(known.Account, flow.Secrets.Get("next"))
	if flow.Secrets.Has("fresh") && c.session.ID != uuid.Nil {
		c.endReplacedSession()
	}
	return page, nil
}

// recordProviderError shows a failure to the tenant's owners.
func (c *call) recordProviderError(p tenantProvider, failure error) {
	cause := publicCause(failure)
	c.opts.Log.Debug("a tenant's single sign-on failed", "tenant", p.TenantID, "request_id", c.r.Header.Get(wire.HeaderRequestID), "cause", cause)
	if err := c.db.exec(context.WithoutCancel(c.ctx), `SELECT queengate.record_sso_error($1, $2, $3)`, p.TenantID, p.ID, cause); err != nil {
		c.opts.Log.Warn("cannot save the last error of a tenant's single sign-on", "tenant", p.TenantID, "cause", cause, "err", err)
	}
}

// tenantErrorPage returns the login page that explains an error.
func (c *call) tenantErrorPage(err error) string {
	switch code := wire.AsError(err).Code; {
	case errors.Is(err, errNoProvider):
		return c.loginPage("sso_unknown", nil)
	case code == wire.BadGateway:
		return c.loginPage("sso_provider", nil)
	case code == wire.RateLimited:
		return c.loginPage("sso_unavailable", nil)
	case code == wire.NotFound:
		return c.loginPage("sso_link_expired", nil)
	case code == wire.Conflict:
		return c.loginPage("sso_link_refused", nil)
	}
	return c.loginPage("sso_unavailable", err)
}

// refuseIfSSORequired returns the refusal for an account that can log in only through its tenant's provider, and otherwise nil.
func (c *call) refuseIfSSORequired(a account) error {
	tenant, err := value[uuid.NullUUID](c.ctx, c.db, `SELECT CASE WHEN queengate.needs_sso(id) THEN tenant_id END FROM queengate.account($1)`, a.ID)
	if err != nil || !tenant.Valid {
		return err
	}
	return c.ssoRequired(tenant.UUID)
}

func (s *Service) ssoRequired(tenant uuid.UUID) error {
	loginURL, _ := s.SSOAddresses(tenant)
	return &wire.Error{Code: wire.SSORequired, Members: string(wire.AppendString([]byte(`"login_url":`), loginURL))}
}
