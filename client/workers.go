package client

import (
	"cmp"
	"context"
	"net/url"

	"github.com/queengate/queengate/wire"
)

// PauseGroup stops delivering a queue's messages to a group until [Client.ResumeGroup]. Its consumers keep waiting, and can finish
// the messages that they hold. group "" means the readers without one. A group that has never polled the queue is an [*Error] with
// Status 404, and a Kafka group one with Status 409.
func (c *Client) PauseGroup(ctx context.Context, group, queue string) error {
	return c.postToGroup(ctx, group, queue, "pause")
}

// ResumeGroup undoes [Client.PauseGroup]. It also succeeds if the group is not paused.
func (c *Client) ResumeGroup(ctx context.Context, group, queue string) error {
	return c.postToGroup(ctx, group, queue, "resume")
}

func (c *Client) postToGroup(ctx context.Context, group, queue, action string) error {
	group = cmp.Or(group, wire.QueueModeGroup)
	path := "/api/v1/consumer-groups/" + url.PathEscape(group) + "/queues/" + url.PathEscape(queue)
	_, err := c.do(ctx, &call{method: "POST", path: path + "/" + action, repeatable: true, writes: resourceOf("group", queue, group)})
	return err
}

// Metrics returns the cluster's backlogs and dead letters in the Prometheus text format.
func (c *Client) Metrics(ctx context.Context) (string, error) {
	r, err := c.do(ctx, &call{method: "GET", path: "/api/v1/metrics", repeatable: true})
	if err != nil {
		return "", err
	}
	return string(r.body), nil
}
