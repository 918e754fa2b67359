package stats

import (
	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/wire"
)

func (api *API) blockedPartitions(x *httpapi.Exchange) error {
	args := x.Args("queue", "consumerGroup", "limit")
	queue, group, limit := args.Name("queue"), args.Name("consumerGroup"), args.Limit(100, 1000)
	if err := args.Err(); err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	list, err := api.DB.BlockedPartitions(ctx, x.Caller.Tenant, queue, group, limit)
	if err != nil {
		return err
	}
	for i := range list.Partitions {
		list.Partitions[i].LastError = x.OptionalErrorText(list.Partitions[i].LastError)
	}
	return x.JSON(list)
}

// backlogHistory returns the backlog of one queue, or of all together.
func (api *API) backlogHistory(x *httpapi.Exchange) error {
	args := x.Args("queue", "from", "to")
	name := args.Name("queue")
	span, err := parseTimeRange(args, x.Begin, defaultSpan)
	if err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	var queue uuid.UUID
	if name != "" {
		q, err := api.DB.LookupQueue(ctx, x.Caller.Tenant, name)
		if err != nil {
			return err
		}
		if q == nil {
			return wire.Errorf(wire.NotFound, "Queue not found")
		}
		queue = q.UID
	}
	points, err := api.DB.BacklogHistory(ctx, x.Caller.Tenant, queue, span)
	if err != nil {
		return err
	}
	return x.JSON(map[string]any{"timeRange": rangeOf(span), "bucketMinutes": minutesOf(span.Width), "series": points})
}

func (api *API) timerQueues(x *httpapi.Exchange) error {
	ctx, cancel := x.DBContext()
	defer cancel()
	queues, err := api.DB.TimerQueues(ctx, x.Caller.Tenant)
	if err != nil {
		return err
	}
	return x.JSON(map[string]any{"queues": queues})
}
