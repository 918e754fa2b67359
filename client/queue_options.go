package client

import (
	"context"
	"errors"
	"net/http"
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
		if isNotFound(err) {
			return c.readOptionsOfEachQueue(ctx)
		}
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

// readOptionsOfEachQueue is AllQueueOptions for a gateway or broker of 0.10.0.
func (c *Client) readOptionsOfEachQueue(ctx context.Context) (map[string]wire.QueueOptions, error) {
	queues, err := c.Queues(ctx)
	if err != nil {
		return nil, err
	}
	all := map[string]wire.QueueOptions{}
	for _, q := range queues {
		detail, err := c.Queue(ctx, q.Name)
		if isNotFound(err) { // it was deleted meanwhile
			continue
		}
		if err != nil {
			return nil, err
		}
		all[q.Name] = detail.Options
	}
	return all, nil
}

func isNotFound(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Status == http.StatusNotFound
}
