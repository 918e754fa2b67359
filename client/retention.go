package client

import (
	"context"
	"fmt"
	"net/url"

	"github.com/queengate/queengate/wire"
)

// PreviewRetention counts the messages that a queue would lose at once if o were merged into its options. It changes
// nothing, and reads only RetentionEnabled, Retention, CompletedRetention and MaxWaitTime of o.
func (c *Client) PreviewRetention(ctx context.Context, queue string, o QueueOptions) (preview wire.RetentionPreview, err error) {
	o = QueueOptions{RetentionEnabled: o.RetentionEnabled, Retention: o.Retention, CompletedRetention: o.CompletedRetention, MaxWaitTime: o.MaxWaitTime}
	query := url.Values{}
	for name, value := range o.encode() {
		query.Set(name, fmt.Sprint(value))
	}
	path := "/api/v1/resources/queues/" + url.PathEscape(queue) + "/retention-preview?" + query.Encode()
	_, err = c.ask(ctx, &call{method: "GET", path: path, repeatable: true}, &preview)
	return preview, err
}
