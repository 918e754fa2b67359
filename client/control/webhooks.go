package control

import (
	"context"
	"iter"
	"net/http"

	"github.com/queengate/queengate/wire"
)

// Webhooks manages the webhooks of one cluster, or the operator's.
type Webhooks struct {
	c    *Client
	base string
}

// Webhooks returns a cluster's webhooks, which receive only its events.
func (c *Client) Webhooks(cluster string) Webhooks {
	return Webhooks{c, path("clusters", cluster, "webhooks")}
}

// OperatorWebhooks returns the webhooks that receive the events of all clusters.
func (c *Client) OperatorWebhooks() Webhooks { return Webhooks{c, path("webhooks")} }

// List lists the webhooks, oldest first.
func (w Webhooks) List(ctx context.Context) iter.Seq2[wire.Webhook, error] {
	return list[wire.Webhook](ctx, w.c, w.base, nil)
}

// Get returns a webhook without its secret.
func (w Webhooks) Get(ctx context.Context, id string) (wire.Webhook, error) {
	return call[wire.Webhook](ctx, w.c, http.MethodGet, w.base+path(id), nil)
}

// Create adds a webhook. Its secret cannot be read again later.
func (w Webhooks) Create(ctx context.Context, in wire.WebhookConfig) (wire.Webhook, error) {
	return call[wire.Webhook](ctx, w.c, http.MethodPost, w.base, in)
}

// Update changes the fields that in sets. Events that are empty but not nil subscribe to all.
func (w Webhooks) Update(ctx context.Context, id string, in wire.WebhookConfig) (wire.Webhook, error) {
	return call[wire.Webhook](ctx, w.c, http.MethodPatch, w.base+path(id), in)
}

// Delete deletes a webhook with its deliveries, including pending ones.
func (w Webhooks) Delete(ctx context.Context, id string) error {
	return w.c.act(ctx, http.MethodDelete, w.base+path(id))
}

// Rotate returns the webhook with a new secret. For 24 hours, requests are also signed with the previous one.
func (w Webhooks) Rotate(ctx context.Context, id string) (wire.Webhook, error) {
	return call[wire.Webhook](ctx, w.c, http.MethodPost, w.base+path(id, "rotate"), nil)
}

// Test queues a test event and returns without waiting for its delivery.
func (w Webhooks) Test(ctx context.Context, id string) (wire.WebhookDelivery, error) {
	return call[wire.WebhookDelivery](ctx, w.c, http.MethodPost, w.base+path(id, "test"), nil)
}

// Deliveries lists a webhook's deliveries, newest first. Filters: status, type.
func (w Webhooks) Deliveries(ctx context.Context, id string, filter Filter) iter.Seq2[wire.WebhookDelivery, error] {
	return list[wire.WebhookDelivery](ctx, w.c, w.base+path(id, "deliveries"), filter)
}

// Resend queues a delivery again under the same id.
func (w Webhooks) Resend(ctx context.Context, id, delivery string) (wire.WebhookDelivery, error) {
	return call[wire.WebhookDelivery](ctx, w.c, http.MethodPost, w.base+path(id, "deliveries", delivery, "resend"), nil)
}
