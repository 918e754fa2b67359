package control

import (
	"context"
	"iter"
	"net/http"
	"strconv"

	"github.com/queengate/queengate/wire"
)

// Tenants lists tenants. Filters: q, status.
func (c *Client) Tenants(ctx context.Context, f Filter) iter.Seq2[wire.Tenant, error] {
	return list[wire.Tenant](ctx, c, "/tenants", f)
}

// CreateTenant creates a tenant without clusters.
func (c *Client) CreateTenant(ctx context.Context, in wire.TenantCreate) (wire.Tenant, error) {
	return call[wire.Tenant](ctx, c, http.MethodPost, "/tenants", in)
}

// Tenant returns a tenant and its ETag.
func (c *Client) Tenant(ctx context.Context, tenant string) (out wire.Tenant, etag string, err error) {
	etag, err = c.do(ctx, request{method: http.MethodGet, path: path("tenants", tenant)}, &out)
	return out, etag, err
}

// UpdateTenant changes a tenant. Unless etag is "", it fails with status 412 if the tenant has changed since it was read.
func (c *Client) UpdateTenant(ctx context.Context, tenant string, in wire.TenantPatch, etag string) (out wire.Tenant, err error) {
	_, err = c.do(ctx, request{method: http.MethodPatch, path: path("tenants", tenant), in: in, ifMatch: etag}, &out)
	return out, err
}

// SetTenantStatus sets the lifecycle state that applies to all of a tenant's clusters.
func (c *Client) SetTenantStatus(ctx context.Context, tenant, status string) (wire.Tenant, error) {
	return c.ChangeTenantStatus(ctx, tenant, wire.StatusChange{Status: status})
}

// ChangeTenantStatus is SetTenantStatus with a reason for the tenant's users.
func (c *Client) ChangeTenantStatus(ctx context.Context, tenant string, in wire.StatusChange) (wire.Tenant, error) {
	return call[wire.Tenant](ctx, c, http.MethodPut, path("tenants", tenant, "status"), in)
}

// UndoTenantDeletion cancels the deletion that an owner has scheduled, if there is one.
func (c *Client) UndoTenantDeletion(ctx context.Context, tenant string) (wire.Tenant, error) {
	return call[wire.Tenant](ctx, c, http.MethodDelete, path("tenants", tenant, "deletion"), nil)
}

// Owners lists the owners of a tenant.
func (c *Client) Owners(ctx context.Context, tenant string) iter.Seq2[wire.Owner, error] {
	return list[wire.Owner](ctx, c, path("tenants", tenant, "owners"), nil)
}

// AddOwner makes a user of a tenant its owner, and an admin of all its clusters.
func (c *Client) AddOwner(ctx context.Context, tenant, email string) (wire.Owner, error) {
	return call[wire.Owner](ctx, c, http.MethodPost, path("tenants", tenant, "owners"), wire.EmailAddress{Email: email})
}

// RemoveOwner ends the ownership of a user, given by id or email address. The user keeps their roles.
func (c *Client) RemoveOwner(ctx context.Context, tenant, user string) error {
	_, err := call[wire.OK](ctx, c, http.MethodDelete, path("tenants", tenant, "owners", user), nil)
	return err
}

// VerifyPaymentToken tells a payment page which tenant and user have opened it. An invalid token fails with status 400.
func (c *Client) VerifyPaymentToken(ctx context.Context, token string) (wire.PaymentVisit, error) {
	return call[wire.PaymentVisit](ctx, c, http.MethodPost, "/payment-tokens/verify", wire.PaymentToken{Token: token})
}

// DeleteTenant starts deleting a tenant and all its data. With force, meant for a lost cell, it deletes the tenant's
// records without waiting for brokers to remove the data.
func (c *Client) DeleteTenant(ctx context.Context, tenant string, force bool) (wire.Job, error) {
	return call[wire.Job](ctx, c, http.MethodDelete, path("tenants", tenant)+"?force="+strconv.FormatBool(force), nil)
}

// Jobs lists deletions of tenants and clusters. Filter: state.
func (c *Client) Jobs(ctx context.Context, f Filter) iter.Seq2[wire.Job, error] {
	return list[wire.Job](ctx, c, "/jobs", f)
}

// Job returns the progress of a deletion.
func (c *Client) Job(ctx context.Context, id string) (wire.Job, error) {
	return call[wire.Job](ctx, c, http.MethodGet, path("jobs", id), nil)
}

// TimeZones returns the names of the time zones that a tenant can have.
func (c *Client) TimeZones(ctx context.Context) (names []string, _ error) {
	for zone, err := range list[struct{ Name string }](ctx, c, "/time-zones", Filter{"limit": "1000"}) {
		if err != nil {
			return nil, err
		}
		names = append(names, zone.Name)
	}
	return names, nil
}
