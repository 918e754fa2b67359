package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/queengate/queengate/wire"
)

// encodeChanges encodes o for a merge into the queue's options. The server has one switch for both retention periods, so
// a period that is stored but inactive is cleared before that switch would let it delete messages.
func (c *Client) encodeChanges(ctx context.Context, queue string, o QueueOptions) (map[string]any, error) {
	options := o.encode()
	if !isPositive(o.Retention) && !isPositive(o.CompletedRetention) {
		return options, nil
	}
	var stored struct{ Options wire.QueueOptions }
	path := "/api/v1/resources/queues/" + url.PathEscape(queue) + "?limit=1"
	_, err := c.ask(ctx, &call{method: "GET", path: path, repeatable: true}, &stored)
	if e, ok := errors.AsType[*Error](err); err != nil && (!ok || e.Status != http.StatusNotFound) {
		return nil, err
	}
	options["retentionEnabled"] = true
	if stored.Options.RetentionEnabled {
		return options, nil
	}
	if o.Retention == nil && stored.Options.RetentionSeconds > 0 {
		options["retentionSeconds"] = 0
	}
	if o.CompletedRetention == nil && stored.Options.CompletedRetentionSeconds > 0 {
		options["completedRetentionSeconds"] = 0
	}
	return options, nil
}

func isPositive(d *time.Duration) bool { return d != nil && *d > 0 }

// PreviewRetention counts the messages that a queue would lose at once if o were passed to [Client.Configure]. It changes
// nothing, and reads only Retention, CompletedRetention and MaxWaitTime of o.
func (c *Client) PreviewRetention(ctx context.Context, queue string, o QueueOptions) (preview wire.RetentionPreview, err error) {
	o = QueueOptions{Retention: o.Retention, CompletedRetention: o.CompletedRetention, MaxWaitTime: o.MaxWaitTime}
	options, err := c.encodeChanges(ctx, queue, o)
	if err != nil {
		return preview, err
	}
	query := url.Values{}
	for name, value := range options {
		query.Set(name, fmt.Sprint(value))
	}
	path := "/api/v1/resources/queues/" + url.PathEscape(queue) + "/retention-preview?" + query.Encode()
	_, err = c.ask(ctx, &call{method: "GET", path: path, repeatable: true}, &preview)
	return preview, err
}
