package auth

import (
	"crypto/ed25519"
	"errors"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

const dashboardIssuer = "urn:queengate:dashboard"

// DashboardToken is a bearer token derived from a login session. It states no roles: the user's current ones apply.
type DashboardToken struct {
	User, Session   uuid.UUID
	Issued, Expires time.Time

	// With a Cluster, the token is derived from an operator key instead. User is that key's id, and it is admin of this cluster.
	Cluster uuid.UUID
	// Scope replaces that admin role with the routes of a scope, such as wire.TokenScopeConfiguration. It needs a Cluster.
	Scope string
}

type dashboardClaims struct {
	jwt.RegisteredClaims
	Session string `json:"sid"`
	// Issued replaces iat, whose whole seconds would put a login just after a revocation before it.
	Issued  time.Time `json:"issued"`
	Cluster uuid.UUID `json:"cluster,omitzero"`
	Scope   string    `json:"scope,omitzero"`
}

// Sign returns the token as a JWT.
func (d DashboardToken) Sign(key ed25519.PrivateKey) (string, error) {
	token := jwt.NewWithClaims(jwt.SigningMethodEdDSA, dashboardClaims{
		RegisteredClaims: jwt.RegisteredClaims{
			Issuer: dashboardIssuer, Subject: d.User.String(), ID: uuid.NewString(), ExpiresAt: jwt.NewNumericDate(d.Expires),
		},
		Session: d.Session.String(), Issued: d.Issued, Cluster: d.Cluster, Scope: d.Scope,
	})
	token.Header["kid"] = wire.KeyID(key.Public().(ed25519.PublicKey))
	return token.SignedString(key)
}

// SetDashboardKeys replaces the keys that verify a DashboardToken. It is safe to call at any time.
func (v *Verifier) SetDashboardKeys(keys []ed25519.PublicKey) {
	byID := make(map[string]ed25519.PublicKey, len(keys))
	for _, key := range keys {
		byID[wire.KeyID(key)] = key
	}
	v.dashboardKeys.Store(&byID)
}

func (v *Verifier) dashboardKey(token *jwt.Token) (any, error) {
	id, _ := token.Header["kid"].(string)
	if keys := v.dashboardKeys.Load(); keys != nil && (*keys)[id] != nil {
		return (*keys)[id], nil
	}
	return nil, bearer.Refuse(bearer.UnknownKey, nil)
}

// parseDashboard allows no clock leeway: the token must not outlive its session.
func (v *Verifier) parseDashboard(token string, now time.Time) (*session, error) {
	var c dashboardClaims
	_, err := jwt.ParseWithClaims(token, &c, v.dashboardKey, jwt.WithValidMethods([]string{"EdDSA"}),
		jwt.WithStrictDecoding(), jwt.WithExpirationRequired(), jwt.WithTimeFunc(func() time.Time { return now }))
	switch {
	case errors.Is(err, jwt.ErrTokenExpired): // the library checks the signature first
		return nil, &bearer.Refusal{Reason: bearer.Expired, Claims: &bearer.Claims{}}
	case errors.Is(err, jwt.ErrTokenSignatureInvalid):
		return nil, bearer.Refuse(bearer.BadSignature, err)
	case err != nil:
		return nil, err
	}
	user, err := uuid.Parse(c.Subject)
	if err != nil {
		return nil, err
	}
	p := Principal{User: user, JTI: c.ID, Issued: c.Issued, Ends: c.ExpiresAt.Time}
	switch {
	case c.Scope != "" && c.Cluster == uuid.Nil:
		return nil, errors.New("a token with a scope needs a cluster")
	case c.Scope != "":
		p.Cluster, p.Roles, p.OperatorKey, p.Scope = c.Cluster, []plans.Role{}, true, c.Scope
	case c.Cluster == uuid.Nil:
		p.SID, p.Dashboard = c.Session, true
	default:
		p.Cluster, p.Roles, p.OperatorKey = c.Cluster, []plans.Role{plans.RoleAdmin}, true
	}
	return &session{principal: p}, nil
}
