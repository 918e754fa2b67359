package control

import (
	"context"
	"iter"
	"net/http"

	"github.com/queengate/queengate/wire"
)

// Status describes the installation as the responding gateway sees it.
func (c *Client) Status(ctx context.Context) (wire.GatewayStatus, error) {
	return call[wire.GatewayStatus](ctx, c, http.MethodGet, "/status", nil)
}

// Cells lists cells. Filters: q, status, class.
func (c *Client) Cells(ctx context.Context, f Filter) iter.Seq2[wire.Cell, error] {
	return list[wire.Cell](ctx, c, "/cells", f)
}

// CreateCell registers a pool of brokers.
func (c *Client) CreateCell(ctx context.Context, in wire.CellCreate) (wire.Cell, error) {
	return call[wire.Cell](ctx, c, http.MethodPost, "/cells", in)
}

// UpdateCell changes a cell.
func (c *Client) UpdateCell(ctx context.Context, cell string, in wire.CellPatch) (wire.Cell, error) {
	return call[wire.Cell](ctx, c, http.MethodPatch, path("cells", cell), in)
}

// CellDatabase returns the size of a cell's database, which the gateway reads from one of its brokers.
func (c *Client) CellDatabase(ctx context.Context, cell string) (wire.CellDatabase, error) {
	return call[wire.CellDatabase](ctx, c, http.MethodGet, path("cells", cell, "database"), nil)
}

// DeleteCell deletes a cell that has no clusters.
func (c *Client) DeleteCell(ctx context.Context, cell string) error {
	return c.act(ctx, http.MethodDelete, path("cells", cell))
}

// Brokers lists the health of a cell's brokers.
func (c *Client) Brokers(ctx context.Context, cell string) iter.Seq2[wire.BrokerHealth, error] {
	return list[wire.BrokerHealth](ctx, c, path("cells", cell, "brokers"), nil)
}

// Audit lists the audit log, newest first. Filters: q, tenant, cluster, actor, action, and from and to in RFC 3339.
func (c *Client) Audit(ctx context.Context, f Filter) iter.Seq2[wire.AuditEntry, error] {
	return list[wire.AuditEntry](ctx, c, "/audit", f)
}

// AuditFeed returns a page of the entries that were stored after a cursor, or the oldest ones if it is "". Passing each page's
// cursor to the next call yields every entry once. It takes the filters of [Client.Audit].
func (c *Client) AuditFeed(ctx context.Context, cursor string, f Filter) (wire.AuditFeed, error) {
	query := f.values()
	if cursor != "" {
		query.Set("after", cursor)
	}
	return call[wire.AuditFeed](ctx, c, http.MethodGet, "/audit/feed?"+query.Encode(), nil)
}
