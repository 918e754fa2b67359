package config

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/wire"
)

// JWT holds the settings for clients that call a broker directly, with tokens.
type JWT struct {
	Enabled     conf.Switch
	Algorithm   string
	Secret      conf.Secret
	PublicKey   string
	JWKSURL     string
	JWKSRefresh time.Duration
	JWKSTimeout time.Duration
	Issuer      string
	Audience    string
	ClockSkew   time.Duration
	RoleClaim   string
	RolesClaim  string
	Admin       string
	ReadWrite   string
	ReadOnly    string
	WriteOnly   string
	SkipPaths   []string

	emptySecretFile bool // an empty file must not turn tokens off
}

func defaultJWT() JWT {
	return JWT{
		Enabled: conf.Auto, Algorithm: "HS256", JWKSRefresh: time.Hour, JWKSTimeout: 5 * time.Second,
		ClockSkew: bearer.DefaultLeeway, RoleClaim: "role", RolesClaim: "roles",
		Admin: "admin", ReadWrite: "read-write", ReadOnly: "read-only", WriteOnly: "write-only",
		SkipPaths: slices.Clone(broker.DefaultSkipPaths),
	}
}

// required reports whether clients need tokens. With tenancy, auto leaves them off: the gateway's token is required instead.
func (c *JWT) required(tenancy bool) bool {
	hasKey := c.Secret != "" || c.emptySecretFile || c.PublicKey != "" || c.JWKSURL != ""
	return c.Enabled.Or(hasKey && !tenancy)
}

func (c *JWT) declare(s *conf.Set) {
	s.Section("broker", "Broker: direct clients. They authenticate with JWTs instead of using a gateway; broker.tenancy must be off.", "broker")
	s.Switch(&c.Enabled, "jwt_enabled", "Require a token on every request. With auto, a secret, a public key or a JWKS turns this on.",
		conf.Env("JWT_ENABLED"))
	s.Enum(&c.Algorithm, "jwt_algorithm", "Accepted signature algorithm of tokens. RS256 includes its family; auto accepts HS256, HS384, HS512, RS256, RS384, RS512 and EdDSA where a key is configured.",
		bearer.AlgorithmSets(), conf.Env("JWT_ALGORITHM"))
	s.Secret(&c.Secret, "jwt_secret", "Shared secret of the HS algorithms, at least 32 bytes.", conf.Env("JWT_SECRET"))
	s.String(&c.PublicKey, "jwt_public_key", "Public key as PEM text, for all key ids, instead of a JWKS.", conf.Env("JWT_PUBLIC_KEY"))
	s.String(&c.JWKSURL, "jwt_jwks_url", "Address of the issuer's set of public keys (JWKS): https, or http on loopback. "+
		"It needs broker.jwt_issuer and broker.jwt_audience.", conf.Env("JWT_JWKS_URL"))
	s.Duration(&c.JWKSRefresh, "jwt_jwks_refresh", "JWKS refresh interval. An unknown key id triggers a fetch, at most every five seconds.",
		time.Second, 7*24*time.Hour, seconds("JWT_JWKS_REFRESH_INTERVAL", time.Second))
	s.Duration(&c.JWKSTimeout, "jwt_jwks_timeout", "Timeout of one JWKS fetch.", 10*time.Millisecond, time.Minute, milliseconds("JWT_JWKS_TIMEOUT_MS", 10*time.Millisecond))
	s.String(&c.Issuer, "jwt_issuer", "Issuer that tokens must have; without one, any.", conf.Env("JWT_ISSUER"))
	s.String(&c.Audience, "jwt_audience", "Audience that tokens must name. Without it, tokens that name an audience are refused. "+
		"For access tokens of Amazon Cognito, the app client id.", conf.Env("JWT_AUDIENCE"))
	s.Duration(&c.ClockSkew, "jwt_clock_skew", "Clock skew allowed for exp, nbf and iat.", 0, bearer.MaxLeeway, seconds("JWT_CLOCK_SKEW", 0))
	s.String(&c.RoleClaim, "jwt_roles_claim", "Claim that holds a single role as a string.", conf.Env("JWT_ROLES_CLAIM"))
	s.String(&c.RolesClaim, "jwt_roles_array_claim", "Claim that holds a list of roles, in addition to the one in broker.jwt_roles_claim. Either claim may be a path with dots, such as realm_access.roles.", conf.Env("JWT_ROLES_ARRAY_CLAIM"))
	s.String(&c.Admin, "jwt_role_admin", "Role with full access.", conf.Env("JWT_ROLE_ADMIN"))
	s.String(&c.ReadWrite, "jwt_role_read_write", "Role that may push, pop, acknowledge, configure and read.", conf.Env("JWT_ROLE_READ_WRITE"))
	s.String(&c.ReadOnly, "jwt_role_read_only", "Role that may only read.", conf.Env("JWT_ROLE_READ_ONLY"))
	s.String(&c.WriteOnly, "jwt_role_write_only", "Role that may push, and nothing else.", conf.Env("JWT_ROLE_WRITE_ONLY"))
	s.List(&c.SkipPaths, "jwt_skip_paths", "Paths served without authentication. A trailing slash includes everything below, except for / itself. An empty variable clears the list.",
		conf.Env("JWT_SKIP_PATHS"), conf.EmptyCounts())
	s.Check(func() error {
		c.emptySecretFile = s.FromEmptyFile("broker.jwt_secret")
		return nil
	})
}

// Options returns what a broker needs to verify tokens, or nil if they are off. It reports all invalid settings at
// once. log may be nil.
func (c *JWT) Options(log *slog.Logger, tenancy bool) (*broker.JWT, error) {
	if !c.required(tenancy) {
		return nil, nil
	}
	algs, err := bearer.Algorithms(c.Algorithm)
	if err != nil {
		return nil, fmt.Errorf("broker.jwt_algorithm: %w", err)
	}
	j := &broker.JWT{
		RoleClaim: c.RoleClaim, RolesClaim: c.RolesClaim, SkipPaths: c.SkipPaths,
		Roles: []broker.Role{
			{Word: c.Admin, Access: wire.AccessAdmin},
			{Word: c.ReadWrite, Access: wire.AccessReadWrite},
			{Word: c.ReadOnly, Access: wire.AccessReadOnly},
			{Word: c.WriteOnly, Access: wire.AccessWriteOnly},
		},
	}
	keys, accepted, err := c.keys(log, algs, j)
	if err != nil {
		return nil, err
	}
	j.Tokens, err = bearer.New(bearer.Config{
		Algorithms: accepted, Keys: keys, Issuer: c.Issuer, Audiences: bearer.OptionalAudience(c.Audience), Leeway: c.ClockSkew,
	})
	return j, errors.Join(err, (&broker.Config{JWT: j}).Validate())
}

// keys returns the configured keys and the subset of algs that they can verify.
func (c *JWT) keys(log *slog.Logger, algs []string, j *broker.JWT) (keys bearer.Split, accepted []string, err error) {
	var errs []error
	if slices.ContainsFunc(algs, bearer.Shared) && c.Secret != "" {
		secret, err := bearer.Secret(c.Secret.Reveal())
		if err != nil {
			errs = append(errs, fmt.Errorf("broker.jwt_secret = redacted: %w", err))
		}
		keys.Secret = bearer.Fixed{Key: secret}
		for _, alg := range algs {
			if bearer.Shared(alg) {
				accepted = append(accepted, alg)
			}
		}
	}
	public := slices.DeleteFunc(slices.Clone(algs), bearer.Shared)
	switch {
	case len(public) == 0:
	case c.PublicKey != "":
		key, err := bearer.PublicKey(c.PublicKey)
		fits := slices.DeleteFunc(public, func(alg string) bool { return !key.Fits(alg) })
		if err == nil && len(fits) == 0 {
			err = fmt.Errorf("the key cannot be used with broker.jwt_algorithm = %s", c.Algorithm)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("broker.jwt_public_key: %w", err))
		}
		keys.Public = bearer.Fixed{Key: key}
		accepted = append(accepted, fits...)
		if c.JWKSURL != "" {
			errs = append(errs, errors.New("broker.jwt_public_key and broker.jwt_jwks_url exclude each other: "+
				"remove broker.jwt_jwks_url to keep the fixed key, or broker.jwt_public_key to follow the issuer's keys"))
		}
	case c.JWKSURL != "":
		j.Keys, err = bearer.NewRemote(bearer.RemoteConfig{
			URL: c.JWKSURL, Algorithms: public, Refresh: c.JWKSRefresh, Timeout: c.JWKSTimeout, Log: log,
			MaxAge: max(bearer.DefaultMaxAge, 2*c.JWKSRefresh), // one failed refresh must not end the keys
		})
		if err != nil {
			errs = append(errs, fmt.Errorf("broker.jwt_jwks_url: %w", err))
		}
		// An issuer's keys also sign the tokens of its other applications, and often those of its other customers.
		if c.Issuer == "" {
			errs = append(errs, errors.New("broker.jwt_jwks_url needs an issuer: write `broker.jwt_issuer: ISSUER` (JWT_ISSUER), "+
				"with the iss of your tokens"))
		}
		if c.Audience == "" {
			errs = append(errs, errors.New("broker.jwt_jwks_url needs an audience: write `broker.jwt_audience: AUDIENCE` (JWT_AUDIENCE), "+
				"with the aud of your tokens"))
		}
		keys.Public = j.Keys
		accepted = append(accepted, public...)
	}
	if len(errs) == 0 && len(accepted) == 0 {
		want := "broker.jwt_public_key or broker.jwt_jwks_url"
		switch {
		case len(public) == 0:
			want = "broker.jwt_secret"
		case len(public) < len(algs):
			want = strings.Join([]string{"broker.jwt_secret", "broker.jwt_public_key", "broker.jwt_jwks_url"}, ", ") + " or several of them"
		}
		errs = append(errs, fmt.Errorf("broker.jwt_enabled: tokens cannot be verified: want %s for broker.jwt_algorithm = %s", want, c.Algorithm))
	}
	return keys, accepted, errors.Join(errs...)
}
