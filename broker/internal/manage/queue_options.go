package manage

import (
	"encoding/json"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/wire"
)

// listQueueOptions returns a page of the tenant's queues with their options. It counts no messages, so it needs no statistics
// cache and is always current.
func (api *API) listQueueOptions(x *httpapi.Exchange) error {
	args := x.Args("after", "limit")
	after, limit := args.Name("after"), args.Limit(100, 1000)
	if err := args.Err(); err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	queues, err := api.DB.QueuesAfter(ctx, x.Caller.Tenant, after, limit+1)
	if err != nil {
		return err
	}
	type entry struct {
		Name    string          `json:"name"`
		Options json.RawMessage `json:"options"`
	}
	var page struct {
		Queues    []entry `json:"queues"`
		NextAfter *string `json:"nextAfter"`
	}
	if len(queues) > limit {
		queues = queues[:limit]
		page.NextAfter = &queues[limit-1].Name
	}
	page.Queues = make([]entry, len(queues))
	for i := range queues {
		page.Queues[i] = entry{queues[i].Name, wire.AppendOptions(nil, queues[i].Options)}
	}
	return x.JSON(page)
}
