package login

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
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

// stepError is a failed step of an exchange with a provider.
type stepError struct {
	step string
	err  error
}

func (e stepError) Error() string { return e.step + ": " + e.err.Error() }
func (e stepError) Unwrap() error { return e.err }

var baseScopes = []string{oidc.ScopeOpenID, "email"}

// provider talks to an identity provider. Discovery happens on first use, so a gateway starts while the provider is down.
type provider struct {
	OIDC
	redirectURL string
	client      *http.Client
	checkURL    func(string) error // for the endpoints of a tenant's provider; otherwise nil
	cacheKeys   bool               // fetch the signing keys only for a token that the known ones do not verify
	discovery   singleflight.Group
	discovered  atomic.Pointer[discoveryDocument]
}

// discoveryDocument is a provider's description of itself.
type discoveryDocument struct {
	*oidc.Provider `json:"-"`
	Scopes         []string `json:"scopes_supported"`
	AuthMethods    []string `json:"token_endpoint_auth_methods_supported"`
}

func newProvider(c OIDC, redirectURL string) *provider {
	return &provider{OIDC: c, redirectURL: redirectURL, client: &http.Client{Timeout: 10 * time.Second}, cacheKeys: true}
}

// id names the provider in the identities table. Subjects are unique only within one issuer.
func (p *provider) id() string { return fmt.Sprintf("oidc-%.12x", sha256.Sum256([]byte(p.Issuer))) }

func (p *provider) discover(ctx context.Context) (*discoveryDocument, error) {
	if document := p.discovered.Load(); document != nil {
		return document, nil
	}
	found, err, _ := p.discovery.Do("", func() (any, error) {
		op, err := oidc.NewProvider(oidc.ClientContext(context.WithoutCancel(ctx), p.client), p.Issuer)
		if err == nil && p.checkURL != nil {
			err = checkEndpoints(op, p.checkURL)
		}
		return op, err
	})
	if err != nil {
		return nil, stepError{"read the discovery document", err}
	}
	document := &discoveryDocument{Provider: found.(*oidc.Provider)}
	_ = document.Claims(document) // both lists are optional, so a malformed one counts as missing
	p.discovered.Store(document)
	return document, nil
}

// config returns the client's settings, with scopes beyond those that every login needs.
func (p *provider) config(document *discoveryDocument, extraScopes ...string) oauth2.Config {
	return oauth2.Config{
		ClientID: p.ClientID, ClientSecret: p.ClientSecret, Endpoint: document.Endpoint(), RedirectURL: p.redirectURL,
		Scopes: slices.Concat(baseScopes, extraScopes),
	}
}

// authorize returns the provider's login URL, and the secrets that its callback needs. With fresh, the provider is asked not to reuse
// its own session.
func authorize(config oauth2.Config, next string, fresh bool) (to string, flow url.Values) {
	state, nonce, verifier := rand.Text(), rand.Text(), oauth2.GenerateVerifier()
	flow = url.Values{"state": {state}, "nonce": {nonce}, "verifier": {verifier}, "next": {next}}
	options := []oauth2.AuthCodeOption{oidc.Nonce(nonce), oauth2.S256ChallengeOption(verifier)}
	if fresh {
		options = append(options, oauth2.SetAuthURLParam("prompt", "login"))
		flow.Set("fresh", "1")
	}
	return config.AuthCodeURL(state, options...), flow
}

// isCallbackOf reports whether a callback's query belongs to the flow.
func isCallbackOf(flow, query url.Values) bool {
	state := flow.Get("state")
	return state != "" && subtle.ConstantTimeCompare([]byte(state), []byte(query.Get("state"))) == 1
}

// redeem exchanges an authorization code for tokens, and verifies the ID token.
func (p *provider) redeem(ctx context.Context, code string, flow url.Values) (*oauth2.Token, *oidc.IDToken, error) {
	document, err := p.discover(ctx)
	if err != nil {
		return nil, nil, err
	}
	ctx = oidc.ClientContext(ctx, p.client)
	token, err := exchange(ctx, p.config(document), document.AuthMethods, code, flow.Get("verifier"))
	if err != nil {
		return nil, nil, stepError{"redeem the code", err}
	}
	raw, _ := token.Extra("id_token").(string)
	idToken, err := verifyIDToken(ctx, p.verifier(ctx, document), raw, flow.Get("nonce"))
	return token, idToken, err
}

func (p *provider) verifier(ctx context.Context, document *discoveryDocument) *oidc.IDTokenVerifier {
	config := &oidc.Config{ClientID: p.ClientID}
	if p.cacheKeys {
		return document.Verifier(config)
	}
	return document.VerifierContext(ctx, config)
}

type identity struct {
	subject string
	email   string // empty unless it is verified or trusted
}

// identify redeems an authorization code.
func (p *provider) identify(ctx context.Context, code string, flow url.Values) (identity, error) {
	token, idToken, err := p.redeem(ctx, code, flow)
	if err != nil {
		return identity{}, err
	}
	email, err := p.verifiedEmail(ctx, token, idToken)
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
func (p *provider) verifiedEmail(ctx context.Context, token *oauth2.Token, idToken *oidc.IDToken) (string, error) {
	op := p.discovered.Load()
	var claims emailClaims
	if err := idToken.Claims(&claims); err != nil {
		return "", stepError{"read the ID token", err}
	}
	verified, stated := claims.verified()
	if (claims.Email == "" || !stated && !p.TrustEmail) && op.UserInfoEndpoint() != "" {
		info, err := op.UserInfo(oidc.ClientContext(ctx, p.client), oauth2.StaticTokenSource(token))
		if err != nil {
			return "", stepError{"fetch UserInfo", err}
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
