package control

import (
	"context"
	"iter"
	"net/http"

	"github.com/queengate/queengate/wire"
)

// Usage reports usage by cluster and period. Filters: tenant, cluster, key, op, from, to, group (minute, hour, day or
// month) and by (op, key or op,key).
func (c *Client) Usage(ctx context.Context, filter Filter) iter.Seq2[wire.UsageRow, error] {
	return list[wire.UsageRow](ctx, c, "/usage", filter)
}

// UsageCSV returns the same report as CSV, of at most 50,000 rows.
func (c *Client) UsageCSV(ctx context.Context, filter Filter) ([]byte, error) {
	query := filter.values()
	query.Set("format", "csv")
	return call[[]byte](ctx, c, http.MethodGet, "/usage?"+query.Encode(), nil)
}

// ExportUsage lists immutable records of hourly usage by rising ID. Filters: tenant, cluster and after_id.
func (c *Client) ExportUsage(ctx context.Context, filter Filter) iter.Seq2[wire.UsageRow, error] {
	return list[wire.UsageRow](ctx, c, "/usage/export", filter)
}

// UsageForecast compares a cluster's month with its monthly quota.
func (c *Client) UsageForecast(ctx context.Context, cluster string) (wire.UsageForecast, error) {
	return call[wire.UsageForecast](ctx, c, http.MethodGet, path("clusters", cluster, "usage", "forecast"), nil)
}
