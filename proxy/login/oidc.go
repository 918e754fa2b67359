package login

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
	"golang.org/x/sync/singleflight"
)

// OIDC configures single sign-on. Without Issuer it is off.
type OIDC struct {
	Issuer       string
	ClientID     string
	ClientSecret string `json:"-"` // empty for a public client
	Name         string // shown on the login button
	TrustEmail   bool   // accept addresses that the provider does not mark as verified
}

func (c OIDC) validate() error {
	if c.Issuer == "" && c.ClientID == "" && c.ClientSecret == "" {
		return nil
	}
	if c.Issuer == "" || c.ClientID == "" {
		return errors.New("oidc.issuer and oidc.client_id are both required for single sign-on")
	}
	if u, err := url.Parse(c.Issuer); err == nil && u.Host != "" {
		if local := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback(); u.Scheme == "https" || u.Scheme == "http" && local {
			return nil
		}
	}
	return fmt.Errorf("oidc.issuer = %q: want an https URL, or http on a loopback address", c.Issuer)
}

// provider talks to the identity provider. Discovery happens on first use, so a gateway starts while the provider is down.
type provider struct {
	OIDC
	redirectURL string
	client      *http.Client
	discovery   singleflight.Group
	discovered  atomic.Pointer[oidc.Provider]
}

func newProvider(c OIDC, redirectURL string) *provider {
	return &provider{OIDC: c, redirectURL: redirectURL, client: &http.Client{Timeout: 10 * time.Second}}
}

// id names the provider in the identities table. Subjects are unique only within one issuer.
func (p *provider) id() string { return fmt.Sprintf("oidc-%.12x", sha256.Sum256([]byte(p.Issuer))) }

func (p *provider) discover(ctx context.Context) (*oidc.Provider, *oauth2.Config, error) {
	if p.discovered.Load() == nil {
		found, err, _ := p.discovery.Do("", func() (any, error) {
			return oidc.NewProvider(oidc.ClientContext(context.WithoutCancel(ctx), p.client), p.Issuer)
		})
		if err != nil {
			return nil, nil, fmt.Errorf("discover oidc.issuer: %w", err)
		}
		p.discovered.Store(found.(*oidc.Provider))
	}
	op := p.discovered.Load()
	return op, &oauth2.Config{
		ClientID: p.ClientID, ClientSecret: p.ClientSecret, Endpoint: op.Endpoint(), RedirectURL: p.redirectURL,
		Scopes: []string{oidc.ScopeOpenID, "email"},
	}, nil
}

type identity struct {
	subject string
	email   string // empty unless it is verified or trusted
}

// identify redeems an authorization code.
func (p *provider) identify(ctx context.Context, code, verifier, nonce string) (identity, error) {
	op, config, err := p.discover(ctx)
	if err != nil {
		return identity{}, err
	}
	ctx = oidc.ClientContext(ctx, p.client)
	token, err := config.Exchange(ctx, code, oauth2.VerifierOption(verifier))
	if err != nil {
		return identity{}, fmt.Errorf("redeem the code: %w", err)
	}
	raw, _ := token.Extra("id_token").(string)
	idToken, err := op.Verifier(&oidc.Config{ClientID: p.ClientID}).Verify(ctx, raw)
	if err != nil {
		return identity{}, fmt.Errorf("verify the ID token: %w", err)
	}
	if idToken.Nonce != nonce || idToken.Subject == "" {
		return identity{}, errors.New("the ID token has the wrong nonce or no subject")
	}
	email, err := p.verifiedEmail(ctx, op, token, idToken)
	return identity{idToken.Subject, email}, err
}

// emailClaims are the claims about an address, from one source: the ID token or UserInfo.
type emailClaims struct {
	Email          string `json:"email"`
	Verified       any    `json:"email_verified"`
	DomainVerified any    `json:"xms_edov"` // Microsoft Entra's substitute for email_verified
}

// verified also reports whether the claims say anything about it. Some providers send booleans as strings.
func (c emailClaims) verified() (verified, stated bool) {
	claim := c.Verified
	if claim == nil {
		claim = c.DomainVerified
	}
	text := fmt.Sprint(claim)
	return strings.EqualFold(text, "true") || text == "1", claim != nil
}

// verifiedEmail reads the address from the ID token or, if it is not stated there, from the UserInfo endpoint.
func (p *provider) verifiedEmail(ctx context.Context, op *oidc.Provider, token *oauth2.Token, idToken *oidc.IDToken) (string, error) {
	var claims emailClaims
	if err := idToken.Claims(&claims); err != nil {
		return "", fmt.Errorf("read the ID token: %w", err)
	}
	verified, stated := claims.verified()
	if (claims.Email == "" || !stated && !p.TrustEmail) && op.UserInfoEndpoint() != "" {
		info, err := op.UserInfo(ctx, oauth2.StaticTokenSource(token))
		if err != nil {
			return "", fmt.Errorf("fetch UserInfo: %w", err)
		}
		if info.Subject != idToken.Subject {
			return "", nil
		}
		claims.Email, verified = info.Email, info.EmailVerified
	}
	if !verified && !p.TrustEmail {
		return "", nil
	}
	return claims.Email, nil
}
