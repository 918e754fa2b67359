package control

import (
	"context"
	"iter"
	"net/http"

	"github.com/queengate/queengate/wire"
)

// Plans lists plans. Filters: q, active.
func (c *Client) Plans(ctx context.Context, f Filter) iter.Seq2[wire.Plan, error] {
	return list[wire.Plan](ctx, c, "/plans", f)
}

// CreatePlan creates a plan.
func (c *Client) CreatePlan(ctx context.Context, in wire.PlanCreate) (wire.Plan, error) {
	return call[wire.Plan](ctx, c, http.MethodPost, "/plans", in)
}

// Plan returns a plan and its ETag.
func (c *Client) Plan(ctx context.Context, code string) (out wire.Plan, etag string, err error) {
	etag, err = c.do(ctx, request{method: http.MethodGet, path: path("plans", code)}, &out)
	return out, etag, err
}

// UpdatePlan changes a plan. Unless etag is "", it fails with status 412 if the plan has changed since it was read.
func (c *Client) UpdatePlan(ctx context.Context, code string, in wire.PlanPatch, etag string) (out wire.Plan, err error) {
	_, err = c.do(ctx, request{method: http.MethodPatch, path: path("plans", code), in: in, ifMatch: etag}, &out)
	return out, err
}

// PreviewPlan predicts which clusters UpdatePlan would restrict. It changes nothing.
func (c *Client) PreviewPlan(ctx context.Context, code string, in wire.PlanPatch) (wire.PlanPreview, error) {
	return call[wire.PlanPreview](ctx, c, http.MethodPost, path("plans", code, "preview"), in)
}

// DeletePlan deletes a plan that no cluster uses.
func (c *Client) DeletePlan(ctx context.Context, code string) error {
	return c.act(ctx, http.MethodDelete, path("plans", code))
}
