package main

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/internal/testkit/tokentest"
)

const (
	fewTenants      = 50
	manyTenants     = 1000
	tokensPerTenant = 4
	tokenLife       = 24 * time.Hour

	largeRate      = 1_000_000 // requests and messages a second; the small plan allows one request a minute
	proxyBodyLimit = 64 << 10
)

// customer is a tenant of the compared proxies, with one cluster of the same name.
type customer struct {
	slug             string
	workers, viewers []string // tokens; only a worker may push and pop
}

// customers are the tenants of the group proxies. One identity provider issues all their tokens.
type customers struct {
	provider    *tokentest.Provider
	busy, small []customer        // on the large and the small plan
	invalid     map[string]string // tokens for busy[0], by their fault
	databases   map[int]string    // templates of control databases, by their number of busy tenants
}

// hire makes the tenants' tokens.
func (w *world) hire(context.Context) (err error) {
	w.customers, err = newCustomers(manyTenants, fewTenants)
	return err
}

func newCustomers(busy, small int) (*customers, error) {
	provider, err := tokentest.New()
	if err != nil {
		return nil, err
	}
	c := &customers{provider: provider, databases: map[int]string{}}
	sign := func(slug, role string, n int, claims map[string]any) (tokens []string) {
		for range n {
			all := map[string]any{"sub": rand.Text(), "iat": time.Now().Unix(), "tenant": slug, "role": role}
			maps.Copy(all, claims)
			token, signErr := provider.TokenWith(tokenLife, all)
			tokens, err = append(tokens, token), errors.Join(err, signErr)
		}
		return tokens
	}
	for i := range busy {
		slug := fmt.Sprint("busy-", i)
		if i < fewTenants {
			c.busy = append(c.busy, customer{slug, sign(slug, "worker", tokensPerTenant, nil), sign(slug, "viewer", tokensPerTenant, nil)})
		} else {
			c.busy = append(c.busy, customer{slug: slug, workers: sign(slug, "worker", 1, nil)})
		}
	}
	for i := range small {
		slug := fmt.Sprint("small-", i)
		c.small = append(c.small, customer{slug: slug, workers: sign(slug, "worker", tokensPerTenant, nil)})
	}

	// The first two share a part with a valid token, so a cache that looks at only that part would accept them.
	first := &c.busy[0]
	worker, viewer := first.workers[0], first.viewers[0]
	workerEnd, viewerEnd := strings.LastIndexByte(worker, '.'), strings.LastIndexByte(viewer, '.')
	c.invalid = map[string]string{
		"another token's signature": worker[:workerEnd] + viewer[viewerEnd:],
		"changed claims":            viewer[:viewerEnd] + worker[workerEnd:],
		"an expired token":          sign(first.slug, "worker", 1, map[string]any{"exp": time.Now().Add(-time.Hour).Unix()})[0],
		"another issuer":            sign(first.slug, "worker", 1, map[string]any{"iss": "https://other.example.com"})[0],
	}
	return c, err
}

// front returns what a rival must know about the stage's tenants and their issuer.
func (c *customers) front(st *stage) front {
	issuer := c.provider.Config("")
	jwks, _ := json.Marshal(issuer.JWKS)                        // it holds only strings
	der, _ := x509.MarshalPKIXPublicKey(c.provider.PublicKey()) // RSA is supported
	f := front{
		Issuer: issuer.Issuer, Audience: fmt.Sprint(issuer.Audience), BodyLimit: proxyBodyLimit, Domains: st.domains,
		JWKS: string(jwks), PublicKey: string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})),
	}
	for i, t := range slices.Concat(st.busy, st.small) {
		tenant := frontTenant{Number: i + 1, Slug: t.slug, Plan: "large", PerMinute: 60 * largeRate, Burst: largeRate}
		if i >= len(st.busy) {
			tenant.Plan, tenant.PerMinute, tenant.Burst = "small", 1, 1
		}
		f.Tenants = append(f.Tenants, tenant)
	}
	return f
}

// proveChecks fails unless the stage's proxy checks tokens, roles and each tenant's rate. It spends the rates of the small plan.
func (c *customers) proveChecks(st *stage) error {
	var failures []error
	expect := func(status int, what string, tenant *customer, token string) {
		conn, err := st.target.dial()
		if err == nil {
			err = errors.Join(conn.expect(status, what, st.as(tenant, token).push1KB()), conn.Close())
		}
		failures = append(failures, err)
	}
	busy := &st.busy[0]
	for range 2 { // the second time, caches are filled
		expect(201, "a valid token", busy, busy.workers[0])
		expect(403, "a token without the role", busy, busy.viewers[0])
		for fault, token := range c.invalid {
			expect(401, fault, busy, token)
		}
	}
	for i := range st.small {
		small := &st.small[i]
		expect(201, "the first push of "+small.slug, small, small.workers[0])
	}
	expect(429, "a spent rate, with another token", &st.small[0], st.small[0].workers[1])
	return errors.Join(failures...)
}
