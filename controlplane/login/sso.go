package login

import (
	"errors"
	"fmt"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

const (
	startPath    = "/auth/oidc/start"
	callbackPath = "/auth/oidc/callback"
	ssoTTL       = 10 * time.Minute
	maxNextBytes = 1000 // so that it fits in a cookie
)

var (
	errNoSSO           = wire.Errorf(wire.Conflict, "single sign-on is not configured")
	errEmailUnverified = errors.New("the provider sent no email claim with email_verified or xms_edov true; add the claims or set oidc.trust_email")
)

// safeNext returns next if it is a dashboard page, and the start page otherwise.
func safeNext(next string) string {
	u, err := url.Parse(next)
	if err != nil || len(next) > maxNextBytes || !strings.HasPrefix(next, dashboardPath) || strings.Contains(next, `\`) ||
		!strings.HasPrefix(path.Clean(u.Path)+"/", dashboardPath) {
		return dashboardPath
	}
	return u.String()
}

// loginPage returns the login page with an error code for it to explain, and logs the cause if there is one.
func (c *call) loginPage(code string, cause error) string {
	if cause != nil {
		c.opts.Log.Warn("single sign-on failed", "code", code, "request_id", c.r.Header.Get(wire.HeaderRequestID), "err", cause)
	}
	return dashboardPath + "login?error=" + code
}

// beginSSO returns the provider's login URL. The flow's secrets stay in a cookie, which ties the callback to this browser
// and lets any gateway serve it.
func (c *call) beginSSO(next, invite string, fresh bool) (string, error) {
	if c.sso.Issuer == "" {
		return "", errNoSSO
	}
	document, err := c.sso.discover(c.ctx)
	if err != nil {
		return "", wire.Errorf(wire.BadGateway, "the identity provider is unavailable").Because(err)
	}
	to, flow := authorize(c.sso.config(document), next, fresh)
	flow.Set("invite", invite)
	c.setCookie(ssoCookie, flow.Encode(), ssoTTL)
	return to, nil
}

// restartAtPublicURL returns where a login must start instead, or "". Its cookie must be set on the host of the callback.
// "moved" prevents a loop behind a proxy that rewrites Host.
func (c *call) restartAtPublicURL(path string) string {
	query := c.r.URL.Query()
	if strings.EqualFold(c.origin(c.r), c.opts.PublicURL) || query.Has("moved") {
		return ""
	}
	to := c.opts.PublicURL + path + "?moved&next=" + url.QueryEscape(safeNext(query.Get("next")))
	if query.Has("fresh") {
		to += "&fresh"
	}
	return to
}

func (c *call) startSSO() string {
	if to := c.restartAtPublicURL(startPath); to != "" && c.sso.Issuer != "" {
		return to
	}
	query := c.r.URL.Query()
	to, err := c.beginSSO(safeNext(query.Get("next")), "", query.Has("fresh"))
	if err != nil {
		return c.loginPage("sso_unavailable", errors.Unwrap(err))
	}
	return to
}

func (c *call) inviteSSO(in wire.LinkToken) (wire.SSORedirect, error) {
	if _, err := c.findInvite(in.Token); err != nil {
		return wire.SSORedirect{}, err
	}
	to, err := c.beginSSO(dashboardPath, in.Token, false)
	return wire.SSORedirect{URL: to}, err
}

func (c *call) finishSSO() string {
	query := c.r.URL.Query()
	flow, err := url.ParseQuery(c.cookie(c.r, ssoCookie))
	if err != nil || c.sso.Issuer == "" || !isCallbackOf(flow, query) {
		return c.loginPage("sso_failed", nil)
	}
	c.clearCookie(ssoCookie)
	if query.Has("error") {
		c.recordFailure(account{}, ssoFailed)
		return c.loginPage("sso_failed", fmt.Errorf("the provider returned %.100q", query.Get("error")))
	}
	who, err := c.sso.identify(c.ctx, query.Get("code"), flow)
	if err != nil {
		c.recordFailure(account{}, ssoFailed)
		return c.loginPage("sso_failed", err)
	}
	page := c.loginIdentity(who, Token(flow.Get("invite")), safeNext(flow.Get("next")))
	if flow.Has("fresh") && c.session.ID != uuid.Nil {
		c.endReplacedSession()
	}
	return page
}

// endReplacedSession ends the session whose cookie the response overwrites. Unlike revoke, it does not wait for the queue routes,
// because the browser's other tabs have no valid cookie until the response arrives.
func (c *call) endReplacedSession() {
	old, err := c.findSession(c.ctx, Token(c.cookie(c.r, sessionCookie)))
	if err == nil {
		err = c.execAs(old.Account, `SELECT queengate.end_sessions($1, $2)`, old.Account.ID, old.ID)
	}
	if err != nil && !errors.Is(err, errNoSession) {
		c.opts.Log.Warn("could not end the replaced session", "request_id", c.r.Header.Get(wire.HeaderRequestID), "err", err)
	}
}

// loginIdentity starts a session for an authenticated identity and returns the page to show.
func (c *call) loginIdentity(who identity, invite Token, next string) string {
	var inviteHash []byte
	if invite != "" {
		inviteHash = invite.Hash()
	}
	// An address that the parser refuses must match exactly: Unicode case mapping could turn it into someone else's.
	a, err := value[account](c.ctx, c.db, `SELECT to_jsonb(queengate.account(queengate.sso_user($1, $2,
		CASE WHEN $4::text IS NULL THEN lower(nullif($3, '') COLLATE "C") COLLATE "default" ELSE queengate.stored_email($3, $4) END, $5)))
		FROM queengate.act_from($6)`, c.sso.id(), who.subject, who.email, parse.OptionalEmail(who.email), inviteHash, c.clientAddr().String())
	switch {
	case err == nil:
	case wire.AsError(err).Code.Status() >= 500:
		return c.loginPage("sso_unavailable", err)
	default:
		return c.refuseIdentity(who, invite != "", err)
	}
	if next == dashboardPath+kindSignUp { // the user has an account, but asked for a new tenant
		if free, err := value[bool](c.ctx, c.db, `SELECT queengate.may_change_tenant($1)`, a.ID); err != nil {
			return c.loginPage("sso_unavailable", err)
		} else if free {
			return c.signUpIdentity(who, nil)
		}
		next = dashboardPath
	}
	return c.startSSOSession(a, next)
}

// startSSOSession logs in an account that a provider has authenticated, and returns the page to show.
func (c *call) startSSOSession(a account, next string) string {
	method := methodSSO
	if a.TOTPEnabled {
		method, next = methodPending, c.loginPage("totp_required", nil)+"&next="+url.QueryEscape(next)
	}
	switch _, err := c.startSession(a, method); {
	case err == nil:
		return next
	case wire.AsError(err).Code == wire.SSORequired:
		return c.loginPage(string(wire.SSORequired), nil)
	default:
		return c.loginPage("sso_failed", err)
	}
}

// refuseIdentity returns the page for an identity that opens no account. That is a failed login, unless a newcomer goes on to sign up.
func (c *call) refuseIdentity(who identity, invited bool, cause error) string {
	if who.email == "" {
		c.recordFailure(account{}, ssoRefused)
		return c.loginPage("email_unverified", errEmailUnverified)
	}
	a, err := c.db.account(c.ctx, who.email)
	if err != nil {
		return c.loginPage("sso_unavailable", err)
	}
	if a.ID != uuid.Nil || invited || !c.opts.offersSignUp() {
		c.recordFailure(a, ssoRefused)
	}
	if invited {
		return c.loginPage("not_provisioned", cause)
	}
	return c.signUpIdentity(who, cause)
}

// confirmSSO exchanges a pending session and a TOTP code for a full session.
func (c *call) confirmSSO(in wire.TOTPCode) (wire.Me, error) {
	pending, err := c.findSession(c.ctx, Token(c.cookie(c.r, sessionCookie)))
	if err != nil {
		return wire.Me{}, err
	}
	if pending.Method != methodPending {
		return wire.Me{}, wire.Errorf(wire.Conflict, "you are already logged in")
	}
	if err := c.confirmCode(pending.Account, in.Code, errWrongLoginCode); err != nil {
		return wire.Me{}, err
	}
	if _, err := c.revoke(pending.Account, pending.ID); err != nil {
		return wire.Me{}, err
	}
	c.ssoIdentity = pending.SSOIdentity
	return c.startSession(pending.Account, methodSSO)
}
