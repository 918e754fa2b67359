// Package authn authenticates broker requests, by a gateway's signed token or by a client's own JWT.
package authn

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/wire"
)

// Identity is the authenticated caller.
type Identity struct {
	Tenant           uuid.UUID
	Cluster          string
	Subject          string
	access           wire.Access
	Caps             store.Caps
	WithholdPayloads bool
	Confinement      wire.Confinement
	HasLineage       bool // as the tokens of gateways that announce themselves do
}

// Config selects how callers are authenticated.
type Config struct {
	Tenancy       bool                         // take the tenant from a gateway's token
	Cell          string                       // audience of gateway tokens
	Keys          map[string]ed25519.PublicKey // gateway keys by id
	JWT           *JWT                         // nil: client tokens are not accepted
	DefaultTenant uuid.UUID                    // the tenant of every request without Tenancy

	// CheckDatabase refuses a token that names another database; optional.
	CheckDatabase func(id string) error
	// CheckLineage refuses the token of another control database; optional.
	CheckLineage func(lineage string, push bool) error
}

// Verifier turns a request's credentials into an identity.
type Verifier struct {
	cfg     Config
	cache   *bearer.Cache[wire.CellClaims] // of gateway tokens
	weights *fair.Weights[uuid.UUID]
	jwt     *jwtVerifier // nil without JWT
}

// maxGatewayTokens limits the cache of gateway tokens, at about 1 KB each. A gateway has a token per cluster, access level and
// principal.
const maxGatewayTokens = 65536

// maxCachedTokens limits the cache of clients' verified tokens.
const maxCachedTokens = 16384

func newCache[T any](size int) *bearer.Cache[T] {
	cache, err := bearer.NewCache[T](size)
	if err != nil {
		panic(err) // the size is a valid constant
	}
	return cache
}

// NewVerifier returns a verifier that records the scheduling weight from each gateway token in weights.
func NewVerifier(cfg Config, weights *fair.Weights[uuid.UUID]) *Verifier {
	v := &Verifier{weights: weights, cfg: cfg, cache: newCache[wire.CellClaims](maxGatewayTokens)}
	if cfg.JWT != nil {
		v.jwt = newJWTVerifier(cfg.JWT, cfg.DefaultTenant)
	}
	return v
}

// Identify authenticates and authorizes a request. r is nil for an unknown path or method.
func (v *Verifier) Identify(h *fasthttp.RequestHeader, path []byte, r *wire.Route, now time.Time) (Identity, error) {
	if v.jwt != nil {
		return v.jwt.identify(h, path, r, now)
	}
	if r == nil {
		return Identity{}, nil
	}
	if r.Access == wire.AccessPublic {
		return Identity{access: wire.AccessPublic}, nil
	}
	if !v.cfg.Tenancy && r.Access != wire.AccessInternal {
		return Identity{Tenant: v.cfg.DefaultTenant, access: wire.AccessAdmin}, nil
	}
	// A missing or repeated tenant header is malformed whoever sends it, so checking it before the credential reveals
	// nothing.
	var stated uuid.UUID
	if r.Tenant {
		var err error
		if stated, err = tenantHeader(h); err != nil {
			return Identity{}, err
		}
	}
	claims, err := v.token(h, now)
	if err != nil {
		return Identity{}, err
	}
	// Consuming returns payloads, so it needs permission to see them.
	if !claims.Access.Admits(r.Access) || claims.WithholdPayloads && r.Class == wire.ClassConsume {
		return Identity{}, errNoPermission
	}
	if claims.Confinement != nil && !r.Confinable() {
		return Identity{}, errNoPermission
	}
	if r.Tenant && stated != claims.Tenant {
		return Identity{}, wire.Errorf(wire.TenantAmbiguous, "the tenant header and the token name different tenants")
	}
	if check := v.cfg.CheckDatabase; check != nil {
		if err := check(claims.Database); err != nil {
			return Identity{}, err
		}
	}
	if check := v.cfg.CheckLineage; check != nil {
		if err := check(claims.Lineage, r.Op == wire.OpPush); err != nil {
			return Identity{}, err
		}
	}
	return Identity{
		Tenant: claims.Tenant, Cluster: claims.Cluster, Subject: claims.Subject, access: claims.Access,
		Caps: capsOf(&claims), WithholdPayloads: claims.WithholdPayloads, HasLineage: claims.Lineage != "", Confinement: claims.Confinement,
	}, nil
}

// GatewayClaims returns the claims of a request's gateway token, and whether it has a valid one.
func (v *Verifier) GatewayClaims(h *fasthttp.RequestHeader, now time.Time) (wire.CellClaims, bool) {
	claims, err := v.token(h, now)
	return claims, err == nil
}

// capsOf returns the plan limits that a token carries.
func capsOf(c *wire.CellClaims) store.Caps {
	caps := store.Caps{MaxQueues: c.MaxQueues, MaxPartitions: c.MaxPartitions, Grants: c.Grants}
	caps.CompletedRetention = c.CompletedRetention
	if c.RetentionCeiling != nil {
		caps.Unbounded = store.Unbounded{Ceiling: *c.RetentionCeiling, Refuse: c.RefuseUnbounded}
	}
	return caps
}

func tenantHeader(h *fasthttp.RequestHeader) (uuid.UUID, error) {
	switch sent := h.PeekAll(wire.HeaderTenant); len(sent) {
	case 0:
		return uuid.UUID{}, &wire.Error{Code: wire.TenantRequired}
	case 1:
		if len(sent[0]) == 0 {
			return uuid.UUID{}, &wire.Error{Code: wire.TenantRequired}
		}
		tenant, err := uuid.ParseBytes(sent[0])
		if err != nil || len(sent[0]) != 36 {
			return uuid.UUID{}, wire.Errorf(wire.InvalidRequest, "invalid x-queen-tenant header (must be a UUID)")
		}
		return tenant, nil
	default:
		return uuid.UUID{}, &wire.Error{Code: wire.TenantAmbiguous}
	}
}

func (v *Verifier) token(h *fasthttp.RequestHeader, now time.Time) (wire.CellClaims, error) {
	credential, err := credentialOf(h)
	if err != nil {
		return wire.CellClaims{}, err
	}
	// The cache grants no clock-skew leeway, so an expired token is verified on every use.
	if c := v.cache.Get(credential); c != nil && now.Before(c.Expires) {
		return *c, nil
	}
	if len(credential) > bearer.MaxTokenBytes {
		return wire.CellClaims{}, &wire.Error{Code: wire.Unauthorized}
	}
	token := string(credential)
	c, err := wire.VerifyCell(v.cfg.Keys, v.cfg.Cell, token, now)
	if err != nil {
		e := wire.Wrap(wire.Unauthorized, err)
		// Claims are checked after the signature, so only a holder of a gateway's key learns the cell's name.
		if errors.Is(err, jwt.ErrTokenInvalidAudience) {
			e.Detail = fmt.Sprintf("the token is for another cell: broker.cell is %q; set it to the slug under which the cell is registered", v.cfg.Cell)
		}
		return wire.CellClaims{}, e
	}
	v.cache.Put(c.Tenant, token, c, now, c.Expires)
	v.weights.Set(c.Tenant, weightOf(&c))
	return c, nil
}

// weightOf derives a tenant's scheduling weight from its plan's request rate. A token without a rate gets the default.
func weightOf(c *wire.CellClaims) fair.Weight {
	if c.RequestsPerSecond == nil {
		return fair.Usual
	}
	return fair.WeightOf(*c.RequestsPerSecond)
}
