package client

import (
	"context"
	"net/url"
	"time"

	"github.com/queengate/queengate/wire"
)

const ephemeralPath = "/api/v1/ephemeral/"

// Ephemeral is a queue in a broker's memory. Its messages are lost when that broker stops.
type Ephemeral struct {
	client *Client
	name   string
}

// Ephemeral returns the ephemeral queue of that name. The first push or pop creates it.
func (c *Client) Ephemeral(name string) Ephemeral { return Ephemeral{c, name} }

// EphemeralQueues lists the ephemeral queues by name.
func (c *Client) EphemeralQueues(ctx context.Context) ([]wire.EphemeralQueue, error) {
	var response struct{ Queues []wire.EphemeralQueue }
	_, err := c.ask(ctx, &call{method: "GET", path: ephemeralPath + "queues", repeatable: true}, &response)
	return response.Queues, err
}

// Push appends all payloads, as JSON, to a partition ("" for the default one), or none of them. There is no
// deduplication, so it is not repeated after an unknown outcome. A full queue is retried like a rate limit.
func (q Ephemeral) Push(ctx context.Context, partition string, payloads ...any) error {
	messages := make([]map[string]any, len(payloads))
	for i, payload := range payloads {
		messages[i] = map[string]any{"payload": payload}
	}
	body := map[string]any{"queue": q.name, "partition": partition, "messages": messages}
	_, err := q.client.do(ctx, &call{method: "POST", path: ephemeralPath + "push", body: body})
	return err
}

// EphemeralPopOptions say what to pop. The zero value leases one message without waiting.
type EphemeralPopOptions struct {
	Partition string        // "" reads all
	Group     string        // every group gets every message; "" is the default group
	Batch     int           // messages at most
	Wait      time.Duration // for messages, when there are none
	AutoAck   bool          // no lease: at most once
}

// Pop returns the next messages. An empty result is not an error.
func (q Ephemeral) Pop(ctx context.Context, o EphemeralPopOptions) ([]wire.EphemeralMessage, error) {
	query := wire.EphemeralTarget{Queue: q.name, Partition: o.Partition}.AppendQuery(nil,
		wire.PopQuery{Group: o.Group, Batch: max(o.Batch, 1), Wait: o.Wait > 0, Timeout: o.Wait, AutoAck: o.AutoAck})
	var response struct{ Messages []wire.EphemeralMessage }
	_, err := q.client.ask(ctx, &call{method: "GET", path: ephemeralPath + "pop?" + string(query), repeatable: !o.AutoAck, wait: o.Wait}, &response)
	return response.Messages, err
}

// Ack completes messages for the group that popped them. Unlike a durable ack, it does not cover earlier messages.
func (q Ephemeral) Ack(ctx context.Context, group string, messages ...wire.EphemeralMessage) ([]wire.EphemeralAckResult, error) {
	return q.settle(ctx, group, "completed", messages)
}

// Nack has messages delivered again, or dropped at the queue's retry limit.
func (q Ephemeral) Nack(ctx context.Context, group string, messages ...wire.EphemeralMessage) ([]wire.EphemeralAckResult, error) {
	return q.settle(ctx, group, "failed", messages)
}

func (q Ephemeral) settle(ctx context.Context, group, status string, messages []wire.EphemeralMessage) ([]wire.EphemeralAckResult, error) {
	acks := make([]map[string]string, len(messages))
	for i, m := range messages {
		acks[i] = map[string]string{"id": m.ID, "status": status}
	}
	body := map[string]any{"queue": q.name, "group": group, "acks": acks}
	var response struct{ Results []wire.EphemeralAckResult }
	// A repeated nack could fail the next delivery.
	_, err := q.client.ask(ctx, &call{method: "POST", path: ephemeralPath + "ack", body: body, repeatable: status == "completed", leaseSlot: true}, &response)
	return response.Results, err
}

// Configure declares the queue and returns its effective options. Zero fields keep their values. To switch the
// TTL or the window off, set TTLSeconds or Window.Millis to -1.
func (q Ephemeral) Configure(ctx context.Context, o wire.EphemeralOptions) (wire.EphemeralOptions, error) {
	var response wire.EphemeralConfig
	changes := struct {
		wire.EphemeralOptions
		TTLSeconds *int                  `json:"ttlSeconds,omitempty"`
		Window     *wire.EphemeralWindow `json:"windowBuffer,omitempty"`
	}{EphemeralOptions: o}
	if o.TTLSeconds != 0 {
		changes.TTLSeconds = new(max(o.TTLSeconds, 0))
	}
	if o.Window != (wire.EphemeralWindow{}) {
		changes.Window = &wire.EphemeralWindow{Millis: max(o.Window.Millis, 0), Count: o.Window.Count}
	}
	body := map[string]any{"queue": q.name, "options": changes}
	_, err := q.client.ask(ctx, &call{method: "POST", path: ephemeralPath + "configure", body: body, repeatable: true, writes: resourceOf("ephemeral", "", q.name)}, &response)
	return response.Options, err
}

// Depth returns the backlog of a group, or for "" of the group furthest behind.
func (q Ephemeral) Depth(ctx context.Context, group string) (depth wire.EphemeralDepth, err error) {
	path := ephemeralPath + "queues/" + url.PathEscape(q.name) + "/depth?group=" + url.QueryEscape(group)
	_, err = q.client.ask(ctx, &call{method: "GET", path: path, repeatable: true}, &depth)
	return depth, err
}

// Reset drops all messages and returns their number.
func (q Ephemeral) Reset(ctx context.Context) (int, error) {
	var response struct{ Dropped int }
	_, err := q.client.ask(ctx, &call{method: "POST", path: ephemeralPath + "reset", body: map[string]string{"queue": q.name}}, &response)
	return response.Dropped, err
}

// Delete removes the queue with its messages, groups and options, and reports whether it existed.
func (q Ephemeral) Delete(ctx context.Context) (bool, error) {
	var response struct{ Deleted bool }
	_, err := q.client.ask(ctx, &call{method: "DELETE", path: ephemeralPath + "queue/" + url.PathEscape(q.name), repeatable: true, writes: resourceOf("ephemeral", "", q.name)}, &response)
	return response.Deleted, err
}
