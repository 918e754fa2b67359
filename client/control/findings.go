package control

import (
	"context"
	"iter"

	"github.com/queengate/queengate/wire"
)

// Findings lists the current problems of all clusters, or of an API key's own, worst first. Filters: tenant, cluster, kind, severity.
func (c *Client) Findings(ctx context.Context, f Filter) iter.Seq2[wire.Finding, error] {
	if c.isTenant() {
		return list[wire.Finding](ctx, c, "/findings/all", f)
	}
	return list[wire.Finding](ctx, c, "/findings", f)
}

// Backlogs lists the queues of all clusters that have pending, delayed or dead jobs, the largest backlog first. Filters: tenant, cluster.
func (c *Client) Backlogs(ctx context.Context, f Filter) iter.Seq2[wire.QueueBacklog, error] {
	return list[wire.QueueBacklog](ctx, c, "/backlogs", f)
}
