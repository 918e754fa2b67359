// Package tokentest signs tokens as a company's identity provider would. Its key is given inline, so it needs no server.
package tokentest

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"maps"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/queengate/queengate/wire"
)

const (
	issuer   = "https://id.example.com"
	audience = "queues"
	subject  = "checkout"
	keyID    = "first"
)

// Provider has an RS256 key, as most providers do by default.
type Provider struct{ key *rsa.PrivateKey }

// New returns a provider with a new key.
func New() (*Provider, error) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	return &Provider{key}, err
}

// Config returns an issuer that gives the provider's tokens a role on all clusters of its tenant.
func (p *Provider) Config(role string) wire.IssuerConfig {
	key := map[string]any{"kty": "RSA", "kid": keyID, "n": base64.RawURLEncoding.EncodeToString(p.key.N.Bytes()), "e": "AQAB"}
	return wire.IssuerConfig{
		Issuer: issuer, Audience: audience, JWKS: &wire.KeySet{Keys: []map[string]any{key}},
		Rules: []wire.ClaimRule{{Claim: "sub", Value: subject, Roles: []string{role}}},
	}
}

// PublicKey returns the key that verifies the tokens.
func (p *Provider) PublicKey() *rsa.PublicKey { return &p.key.PublicKey }

// Token returns a new token that expires after ttl, which may be negative.
func (p *Provider) Token(ttl time.Duration) (string, error) { return p.TokenWith(ttl, nil) }

// TokenWith is Token with claims that are added to the usual ones, or replace them.
func (p *Provider) TokenWith(ttl time.Duration, more map[string]any) (string, error) {
	claims := jwt.MapClaims{"iss": issuer, "aud": audience, "sub": subject, "jti": rand.Text(), "exp": time.Now().Add(ttl).Unix()}
	maps.Copy(claims, more)
	token := jwt.NewWithClaims(jwt.SigningMethodRS256, claims)
	token.Header["kid"] = keyID
	return token.SignedString(p.key)
}
