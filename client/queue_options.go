package client

import (
	"context"
	"net/url"

	"github.com/queengate/queengate/wire"
)

// AllQueueOptions returns the current options of all queues by their names. It takes one request per 1,000 queues.
func (c *Client) AllQueueOptions(ctx context.Context) (map[string]wire.QueueOptions, error) {
	all := map[string]wire.QueueOptions{}
	query := url.Values{"limit": {"1000"}}
	for {
		var page struct {
			Queues    []QueueDetail `json:"queues"`
			NextAfter string        `json:"nextAfter"`
		}
		_, err := c.ask(ctx, &call{method: "GET", path: "/api/v1/resources/queue-options?" + query.Encode(), repeatable: true}, &page)
		if err != nil {
			return nil, err
		}
		for _, q := range page.Queues {
			all[q.Name] = q.Options
		}
		if page.NextAfter == "" {
			return all, nil
		}
		query.Set("after", page.NextAfter)
	}
}
