package broker

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/wire"
)

// JWT authenticates the clients of a standalone broker with tokens from an issuer that the operator trusts. All requests
// then belong to DefaultTenant, and the tenant header is ignored. See docs/operations/standalone-broker.md.
type JWT struct {
	Tokens *bearer.Verifier
	Keys   *bearer.Remote // the remote key set that Tokens uses, if any; the broker refreshes it

	RoleClaim  string // claim that holds one role; dots select nested members
	RolesClaim string // claim that holds a list of roles; a token has the roles of both
	Roles      []Role

	// SkipPaths are served without authentication. A path that ends in "/" is a prefix, except "/" itself. Any other must
	// equal the request's path as sent.
	SkipPaths []string
}

// Role maps a role name in a token to an access level. A token may use a route if one of its roles allows it.
type Role struct {
	Word   string
	Access wire.Access
}

// DefaultSkipPaths match Queen 1.x. Those that Queengate serves are public anyway.
var DefaultSkipPaths = []string{"/health", "/metrics/prometheus", "/metrics", "/"}

func (j *JWT) validate() error {
	var errs []error
	if j.Tokens == nil {
		errs = append(errs, errors.New("broker.jwt: want a verifier of tokens"))
	}
	if j.RoleClaim == "" && j.RolesClaim == "" {
		errs = append(errs, errors.New("broker.jwt: want the name of a claim with roles"))
	}
	if !slices.ContainsFunc(j.Roles, func(r Role) bool { return r.Word != "" }) {
		errs = append(errs, errors.New("broker.jwt: want a word for at least one role"))
	}
	for _, path := range j.SkipPaths {
		if !strings.HasPrefix(path, "/") || strings.ContainsAny(path, "?#") {
			errs = append(errs, fmt.Errorf("broker.jwt_skip_paths: %q: want a path that begins with a slash", path))
		}
	}
	return errors.Join(errs...)
}

// authentication returns the settings that the verifier needs.
func (c *Config) authentication() authn.Config {
	cfg := authn.Config{Tenancy: c.Tenancy, Cell: c.Cell, Keys: c.Keys, DefaultTenant: DefaultTenant}
	if j := c.JWT; j != nil {
		cfg.JWT = &authn.JWT{Tokens: j.Tokens, Keys: j.Keys, RoleClaim: j.RoleClaim, RolesClaim: j.RolesClaim, SkipPaths: j.SkipPaths}
		for _, r := range j.Roles {
			cfg.JWT.Roles = append(cfg.JWT.Roles, authn.Role(r))
		}
	}
	return cfg
}

// pointToGateway adds the gateway's address to the refusal of a request that bypassed the gateways.
func (b *Broker) pointToGateway(h *fasthttp.RequestHeader, refusal error) error {
	if !b.cfg.Tenancy || len(h.Peek(wire.HeaderTenant)) > 0 {
		return refusal
	}
	e := *wire.AsError(refusal)
	e.Detail = e.Text() + "; this is a broker's internal port: send requests to the gateway at " +
		cmp.Or(b.cfg.GatewayURL, "its own address") + " with an API key (Authorization: Bearer <key>)"
	return &e
}
