package login

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/wire"
)

// How a session was started.
const (
	methodPassword = "password"
	methodSSO      = "sso"
	methodPending  = "pending" // passed single sign-on; good only for entering a TOTP code
)

const (
	bearerTTL     = 15 * time.Minute // end_sessions and publish_session_key depend on it
	freshLoginAge = 5 * time.Minute  // the text of wire.FreshLoginRequired states it
	maxMeClusters = 1000
)

var errNoSession = wire.Errorf(wire.Unauthorized, "you are not logged in, or your session has ended")

type session struct {
	ID        uuid.UUID
	Method    string
	CreatedAt time.Time `json:"created_at"`
	ExpiresAt time.Time `json:"expires_at"`
	CheckedAt time.Time `json:"checked_at"` // by the database's clock, which also dates revocations
	Account   account
	// MissingTOTP limits the session to the user's own account, because the tenant or the service requires a second factor.
	MissingTOTP bool `json:"missing_totp"`
	// SSOIdentity is set if the session came through the tenant's own provider.
	SSOIdentity uuid.NullUUID `json:"sso_identity"`
}

func (s session) requireFresh() error {
	if s.CheckedAt.Sub(s.CreatedAt) > freshLoginAge {
		return &wire.Error{Code: wire.FreshLoginRequired}
	}
	return nil
}

// Authenticate returns the user of the request's session cookie, and checks writes for cross-site request forgery.
// It refuses a user who lacks a required second factor. Refusals are *wire.Error.
func (s *Service) Authenticate(r *http.Request) (user uuid.UUID, err error) {
	found, err := s.authenticate(r)
	if found.MissingTOTP {
		return uuid.Nil, &wire.Error{Code: wire.TOTPSetupRequired}
	}
	return found.Account.ID, err
}

// RequireFreshLogin refuses a request whose session began more than five minutes ago. Refusals are *wire.Error.
func (s *Service) RequireFreshLogin(r *http.Request) error {
	found, err := s.authenticate(r)
	if err != nil {
		return err
	}
	return found.requireFresh()
}

// SessionID returns the id of the request's session, or uuid.Nil. Refusals are *wire.Error.
func (s *Service) SessionID(r *http.Request) (uuid.UUID, error) {
	found, err := s.authenticate(r)
	return found.ID, err
}

func (s *Service) authenticate(r *http.Request) (session, error) {
	if err := s.checkOrigin(r); err != nil {
		return session{}, err
	}
	found, err := s.findSession(r.Context(), Token(s.cookie(r, sessionCookie)))
	if found.Method == methodPending {
		return session{}, errNoSession
	}
	return found, err
}

func (s *Service) findSession(ctx context.Context, token Token) (session, error) {
	if token == "" {
		return session{}, errNoSession
	}
	found, err := value[session](ctx, s.db, `SELECT to_jsonb(s) || jsonb_build_object('checked_at', now(), 'account', u,
			'missing_totp', EXISTS (SELECT FROM queengate.users_missing_totp WHERE id = u.id),
			'sso_identity', (SELECT sso_identity FROM queengate.sessions WHERE id = s.id))
		FROM queengate.open_sessions s JOIN queengate.users u ON u.id = s.user_id WHERE s.token_hash = $1`, token.Hash())
	if errors.Is(err, pgx.ErrNoRows) {
		return session{}, errNoSession
	}
	return found, err
}

// startSession logs the browser in as a user whose credentials have been checked.
func (c *call) startSession(a account, method string) (wire.Me, error) {
	token, ttl := NewToken(), c.opts.SessionTTL
	if method == methodPending {
		ttl = ssoTTL
	}
	err := c.execAs(a, `SELECT queengate.start_session($1, $2, $3, $4, $5, $6, nullif($7, ''), $8)`,
		a.ID, token.Hash(), method, c.clientAddr().String(), strings.ToValidUTF8(c.r.UserAgent(), "?"), ttl, c.secondFactor, c.ssoIdentity)
	if err != nil && wire.AsError(err).Code == wire.Conflict {
		err = cmp.Or(c.refuseIfSSORequired(a), err)
	}
	if _, err = c.applied(err); err != nil {
		return wire.Me{}, err
	}
	if c.session, err = c.findSession(c.ctx, token); err != nil {
		return wire.Me{}, err
	}
	c.setCookie(sessionCookie, string(token), ttl)
	return c.me()
}

const sqlMe = `
	WITH access AS NOT MATERIALIZED (
		SELECT id, ARRAY['admin'] AS roles FROM queengate.clusters WHERE queengate.is_operator($1)
		UNION ALL
		SELECT cluster_id, array_agg(role ORDER BY role) FROM queengate.cluster_roles
		WHERE user_id = $1 AND NOT queengate.is_operator($1) GROUP BY cluster_id
	), mine AS (
		SELECT c.id, c.slug, a.roles[1] AS role, a.roles, c.tenant_id, t.slug AS tenant_slug, c.cell AS cell_slug,
			queengate.cluster_status_reason(c, t) AS status_reason, least(c.delete_at, t.delete_at) AS delete_at,
			states[greatest(array_position(states, c.status), array_position(states, t.status))] AS status
		FROM access a JOIN queengate.clusters c USING (id) JOIN queengate.tenants t ON t.id = c.tenant_id,
			CAST('{active,grace,push_blocked,export_only,paused,suspended,deleting}' AS text[]) states
	)
	SELECT jsonb_build_object('user_id', u.id, 'email', u.email, 'name', u.name, 'tenant_slug', t.slug,
		'is_operator', u.is_operator, 'has_local_password', u.password_hash IS NOT NULL, 'totp_enabled', u.totp_enabled,
		'totp_removed_at', u.totp_removed_at, 'recovery_codes_left', (SELECT count(*) FROM queengate.recovery_codes WHERE user_id = u.id), 'billing', queengate.shows_billing(u, $4),
		'owner', queengate.is_owner(u.id), 'payment_missing', $5 AND t.id IS NOT NULL AND t.external_id IS NULL, 'tenant_delete_at', t.delete_at,
		'clusters', (SELECT jsonb_agg(m) FROM (SELECT * FROM mine ORDER BY slug LIMIT $3) m),
		'more_clusters', (SELECT count(*) > $3 FROM mine), 'tenant_requires_totp', t.require_totp AND NOT u.is_operator,
		'service_requires_totp', u.is_operator AND queengate.operators_need_totp(), 'recovery_login', queengate.login_replaces_code($6, $7),
		'sso_tenant', (SELECT tenant_id FROM queengate.sso_providers WHERE tenant_id = t.id AND NOT u.is_operator),
		'sso_linked', queengate.sso_linked(u.id), 'tenant_admin', queengate.administers_tenant(u.id),
		'sso_required', (SELECT required FROM queengate.sso_providers WHERE tenant_id = t.id AND NOT u.is_operator),
		'last_recovery_owner', queengate.is_last_recovery_owner(u.id),
		'acting_cluster', (SELECT to_jsonb(m) FROM mine m WHERE $2 IN (id::text, slug) ORDER BY slug = $2 LIMIT 1))
	FROM queengate.account($1) u LEFT JOIN queengate.tenants t ON t.id = u.tenant_id`

func (c *call) me() (wire.Me, error) {
	acting := strings.ToLower(c.r.Header.Get(wire.HeaderActCluster))
	row, err := value[struct {
		wire.Me
		SSOTenant uuid.UUID `json:"sso_tenant"`
	}](c.ctx, c.db, sqlMe, c.session.Account.ID, acting, maxMeClusters, c.opts.SignUpPlans, c.opts.PaymentURL != "", c.session.ID, freshLoginAge)
	me := row.Me
	me.ExpiresAt, me.ActClusterHeader, me.SSOSession = c.session.ExpiresAt, wire.HeaderActCluster, c.session.SSOIdentity.Valid
	if row.SSOTenant != uuid.Nil {
		me.SSOLoginURL, _ = c.SSOAddresses(row.SSOTenant)
	}
	if c.session.MissingTOTP && (len(me.Clusters) > 0 || me.Owner || me.Billing || me.IsOperator) { // a removed member has nothing to enrol for
		me.TOTPSetupRequired, me.Clusters, me.ActingCluster = true, nil, nil
	}
	return me, err
}

func (c *call) sessionToken() (wire.SessionToken, error) {
	s := c.session
	if s.MissingTOTP {
		return wire.SessionToken{}, &wire.Error{Code: wire.TOTPSetupRequired}
	}
	ttl := min(bearerTTL, s.ExpiresAt.Sub(s.CheckedAt))
	token, err := auth.DashboardToken{User: s.Account.ID, Session: s.ID, Issued: s.CheckedAt, Expires: time.Now().Add(ttl)}.Sign(c.key)
	return wire.SessionToken{Token: token, ExpiresIn: int(ttl.Seconds())}, err
}

// clusterTokenTTL is short because revoking an operator key does not end its tokens.
const clusterTokenTTL = time.Minute

// ScopedClusterToken returns a token with which an operator key is admin of one cluster's queues. It is limited to a scope,
// unless scope is "".
func (s *Service) ScopedClusterToken(operatorKey, cluster uuid.UUID, scope string) (wire.SessionToken, error) {
	now := time.Now()
	token, err := auth.DashboardToken{User: operatorKey, Cluster: cluster, Scope: scope, Issued: now, Expires: now.Add(clusterTokenTTL)}.Sign(s.key)
	return wire.SessionToken{Token: token, ExpiresIn: int(clusterTokenTTL.Seconds()), Scope: scope}, err
}

func (c *call) listSessions() (wire.List[wire.Session], error) {
	items, err := value[[]wire.Session](c.ctx, c.db, `SELECT jsonb_agg(s ORDER BY created_at DESC)
		FROM (SELECT *, id = $2 AS current FROM queengate.open_sessions WHERE user_id = $1 AND method <> 'pending') s`,
		c.session.Account.ID, c.session.ID)
	return wire.List[wire.Session]{Items: items}, err
}

func (c *call) logout() (wire.OK, error) {
	s, err := c.findSession(c.ctx, Token(c.cookie(c.r, sessionCookie)))
	if err == nil {
		_, err = c.revoke(s.Account, s.ID)
	}
	if err != nil && !errors.Is(err, errNoSession) {
		return done, err // the cookie stays, so that the user can try again
	}
	c.clearCookie(sessionCookie)
	return done, nil
}

func (c *call) endSession() (wire.OK, error) {
	own, err := c.listSessions()
	if err != nil {
		return done, err
	}
	for _, s := range own.Items {
		if s.ID == c.r.PathValue("id") {
			return c.revoke(c.session.Account, uuid.MustParse(s.ID))
		}
	}
	return done, wire.Errorf(wire.NotFound, "session not found")
}

func (c *call) revoke(a account, id uuid.UUID) (wire.OK, error) {
	return c.applied(c.execAs(a, `SELECT queengate.end_sessions($1, $2)`, a.ID, id))
}

func (c *call) endOtherSessions() (wire.OK, error) {
	a := c.session.Account
	return c.applied(c.execAs(a, `SELECT queengate.end_sessions($1, p_except => $2)`, a.ID, c.session.ID))
}
