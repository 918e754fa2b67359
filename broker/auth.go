package broker

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/internal/bearer"
	"github.com/queengate/queengate/wire"
)

// JWT lets clients use a broker by themselves, with tokens of an issuer that the operator trusts (docs/operations/standalone-broker.md).
// All belongs to DefaultTenant then, and the tenant header is not read.
type JWT struct {
	Tokens *bearer.Verifier
	Keys   *bearer.Remote // behind Tokens, when keys are fetched: the broker keeps them fresh

	RoleClaim  string // names of the claims that state roles: a text,
	RolesClaim string // and a list of texts. The token's roles are those of both. Dots lead into objects
	Roles      []Role

	// SkipPaths are served without a look at the credential, as if there were no JWT. "/" is that path alone; a longer one
	// that ends in "/" is all below it, any other the path itself, as it stands in the request.
	SkipPaths []string
}

// Role is a word of a token and what it gives. A token may use a route if one of its roles admits it.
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
		cfg.JWT = &authn.JWT{Tokens: j.Tokens, RoleClaim: j.RoleClaim, RolesClaim: j.RolesClaim, SkipPaths: j.SkipPaths}
		for _, r := range j.Roles {
			cfg.JWT.Roles = append(cfg.JWT.Roles, authn.Role(r))
		}
	}
	return cfg
}

// pointToGateway adds directions to the refusal of a request that came straight to a broker behind gateways.
func (b *Broker) pointToGateway(h *fasthttp.RequestHeader, refusal error) error {
	if !b.cfg.Tenancy || len(h.Peek(wire.HeaderTenant)) > 0 {
		return refusal
	}
	e := *wire.AsError(refusal)
	e.Detail = e.Text() + "; this is a broker's internal port: send requests to the gateway at " +
		cmp.Or(b.cfg.GatewayURL, "its own address") + " with an API key (Authorization: Bearer <key>)"
	return &e
}
