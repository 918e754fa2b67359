package control

import (
	"context"
	"iter"
	"net/http"

	"github.com/queengate/queengate/wire"
)

// Domains lists a cluster's custom domains.
func (c *Client) Domains(ctx context.Context, cluster string) iter.Seq2[wire.Domain, error] {
	return list[wire.Domain](ctx, c, path("clusters", cluster, "domains"), nil)
}

// Domain returns one custom domain.
func (c *Client) Domain(ctx context.Context, cluster, name string) (wire.Domain, error) {
	return call[wire.Domain](ctx, c, http.MethodGet, path("clusters", cluster, "domains", name), nil)
}

// AddDomain adds a custom domain and returns the DNS records to create. Adding it again changes nothing.
func (c *Client) AddDomain(ctx context.Context, cluster, name string) (wire.Domain, error) {
	return call[wire.Domain](ctx, c, http.MethodPost, path("clusters", cluster, "domains"), wire.DomainCreate{Name: name})
}

// VerifyDomain checks a domain's TXT record and fails with a conflict if it is missing. For a verified domain it retries
// a failed certificate order.
func (c *Client) VerifyDomain(ctx context.Context, cluster, name string) (wire.Domain, error) {
	return call[wire.Domain](ctx, c, http.MethodPost, path("clusters", cluster, "domains", name, "verify"), nil)
}

// RemoveDomain removes a custom domain and deletes its certificate.
func (c *Client) RemoveDomain(ctx context.Context, cluster, name string) error {
	return c.act(ctx, http.MethodDelete, path("clusters", cluster, "domains", name))
}
