package control

import (
	"context"
	"iter"
	"net/http"

	"github.com/queengate/queengate/wire"
)

// Refusals lists the kept refusals of the last 24 hours, newest first. Filters: cluster, limit_name.
func (c *Client) Refusals(ctx context.Context, f Filter) iter.Seq2[wire.Refusal, error] {
	return list[wire.Refusal](ctx, c, "/refusals", f)
}

// Refusal explains a request that was refused in the last 24 hours. It fails with status 404 if none was kept.
func (c *Client) Refusal(ctx context.Context, requestID string) (wire.Refusal, error) {
	return call[wire.Refusal](ctx, c, http.MethodGet, path("refusals", requestID), nil)
}
