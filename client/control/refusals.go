package control

import (
	"context"
	"net/http"

	"github.com/queengate/queengate/wire"
)

// Refusal explains a request that was refused in the last 24 hours. It fails with status 404 if none was kept.
func (c *Client) Refusal(ctx context.Context, requestID string) (wire.Refusal, error) {
	return call[wire.Refusal](ctx, c, http.MethodGet, path("refusals", requestID), nil)
}
