package client

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// Stream is a handle on a registered stream query. It is safe for concurrent use.
type Stream struct {
	ID    uuid.UUID
	Name  string
	Group string // the consumer group to pop with: "streams." and the name, unless changed before use

	c *Client
}

// RegisterStream creates a query or returns the one of that name. Another ConfigHash is an [*Error] with status 409
// unless Reset is set.
func (c *Client) RegisterStream(ctx context.Context, r wire.StreamRegistration) (*Stream, error) {
	out, err := postStream[wire.StreamRegistered](ctx, c, "queries", r, resourceOf("stream", "", r.Name)...)
	if err != nil {
		return nil, err
	}
	return c.newStream(out.QueryID, r.Name), nil
}

// Stream returns an existing query without changing it.
func (c *Client) Stream(ctx context.Context, name string) (*Stream, error) {
	found, err := c.listStreams(ctx, "limit=1&name="+url.QueryEscape(name))
	if err != nil {
		return nil, err
	}
	if len(found) == 0 || found[0].Name != name {
		return nil, fmt.Errorf("stream query %q not found", name)
	}
	return c.newStream(found[0].QueryID, name), nil
}

func (c *Client) newStream(id uuid.UUID, name string) *Stream {
	return &Stream{ID: id, Name: name, Group: "streams." + name, c: c}
}

// Streams returns all queries, ordered by name.
func (c *Client) Streams(ctx context.Context) ([]wire.StreamQuery, error) {
	const pageSize = 1000
	all := []wire.StreamQuery{}
	for {
		page, err := c.listStreams(ctx, fmt.Sprintf("limit=%d&offset=%d", pageSize, len(all)))
		if all = append(all, page...); err != nil || len(page) < pageSize {
			return all, err
		}
	}
}

func (c *Client) listStreams(ctx context.Context, query string) ([]wire.StreamQuery, error) {
	var out struct{ Queries []wire.StreamQuery }
	_, err := c.ask(ctx, &call{method: "GET", path: "/streams/v1/queries?" + query, repeatable: true}, &out)
	return out.Queries, err
}

// DeleteStream deletes a query with its state, and reports whether it existed. Its consumer group stays.
func (c *Client) DeleteStream(ctx context.Context, name string) (bool, error) {
	var out struct{ Deleted bool }
	_, err := c.ask(ctx, &call{method: "DELETE", path: "/streams/v1/queries/" + url.PathEscape(name), repeatable: true, writes: resourceOf("stream", "", name)}, &out)
	return out.Deleted, err
}

// State reads state of a partition, given as in [Message.PartitionID]. The ids in filter are ignored.
func (s *Stream) State(ctx context.Context, partitionID string, filter wire.StateRequest) (page wire.StatePage, err error) {
	filter.QueryID = s.ID
	if filter.PartitionID, err = uuid.Parse(partitionID); err != nil {
		return page, fmt.Errorf("partition id: %w", err)
	}
	return postStream[wire.StatePage](ctx, s.c, "state/get", filter)
}

// Partitions returns a page of the partitions that have state. The QueryID in filter is ignored.
func (s *Stream) Partitions(ctx context.Context, filter wire.StatePartitionsRequest) (wire.StatePartitions, error) {
	filter.QueryID = s.ID
	return postStream[wire.StatePartitions](ctx, s.c, "state/partitions", filter)
}

// Claim leases for 30 seconds those of the partitions that have no unread messages and no other lease. Follow it with
// [Stream.Flush] on each partition whose status is "claimed".
func (s *Stream) Claim(ctx context.Context, partitions ...uuid.UUID) (wire.StreamClaimed, error) {
	claim := wire.StreamClaim{QueryID: s.ID, PartitionIDs: append([]uuid.UUID{}, partitions...), Group: s.Group}
	return postStream[wire.StreamClaimed](ctx, s.c, "claim", claim)
}

func postStream[T any](ctx context.Context, c *Client, route string, body any, writes ...resource) (out T, err error) {
	_, err = c.ask(ctx, &call{method: "POST", path: "/streams/v1/" + route, body: body, repeatable: true, writes: writes}, &out)
	return out, err
}

// Cycle collects the state changes and sink messages of one step. Build it, then commit it once.
type Cycle struct {
	c    *Client
	body cycleBody
	acks []Settlement
	err  error
}

type cycleBody struct {
	Query     uuid.UUID `json:"query_id"`
	Partition string    `json:"partition_id"`
	Group     string    `json:"consumer_group"`
	State     []stateOp `json:"state_ops"`
	Items     []item    `json:"push_items"`
	Ack       cycleAck  `json:"ack"`
	Release   bool      `json:"release_lease"`
}

type stateOp struct {
	Type  string `json:"type"`
	Key   string `json:"key"`
	Value any    `json:"value"`
}

type cycleAck struct {
	TransactionID string `json:"transactionId"`
	Lease         string `json:"leaseId"`
	Count         int    `json:"count"`
}

// Cycle starts a step that acknowledges everything one pop delivered from one partition. To acknowledge only the first
// of those messages, pass them and call [Cycle.KeepLease].
func (s *Stream) Cycle(messages []Message) *Cycle {
	if len(messages) == 0 || slices.ContainsFunc(messages, func(m Message) bool { return m.PartitionID != messages[0].PartitionID }) {
		return &Cycle{err: errors.New("a cycle needs messages of exactly one partition")}
	}
	last := messages[len(messages)-1]
	cycle := s.newCycle(last.PartitionID, last.Group, cycleAck{last.TransactionID, last.LeaseID, len(messages)})
	cycle.acks = withStatus(Completed, "", slices.Clone(messages))
	return cycle
}

// Flush starts a step without messages, under a lease from [Stream.Claim].
func (s *Stream) Flush(partition, lease uuid.UUID) *Cycle {
	return s.newCycle(partition.String(), s.Group, cycleAck{Lease: lease.String()})
}

func (s *Stream) newCycle(partition, group string, ack cycleAck) *Cycle {
	return &Cycle{c: s.c, body: cycleBody{Query: s.ID, Partition: partition, Group: group, Ack: ack, Release: true}}
}

// Set writes a state key. The value is marshalled to JSON by Commit.
func (c *Cycle) Set(key string, value any) *Cycle {
	c.body.State = append(c.body.State, stateOp{wire.StateUpsert, key, value})
	return c
}

// Delete removes a state key.
func (c *Cycle) Delete(key string) *Cycle {
	c.body.State = append(c.body.State, stateOp{wire.StateDelete, key, nil})
	return c
}

// Push adds sink messages. Duplicates of stored messages are dropped. They cannot have a delay.
func (c *Cycle) Push(items ...Item) *Cycle {
	for _, it := range items {
		encoded, err := it.encode()
		if encoded.due != nil || it.DedupUntil != "" {
			err = errors.New("a stream's sink messages cannot have Delay, At or DedupUntil")
		}
		c.body.Items, c.err = append(c.body.Items, encoded), errors.Join(c.err, err)
	}
	return c
}

// KeepLease acknowledges only the messages given to [Stream.Cycle]. The rest return when the lease expires.
func (c *Cycle) KeepLease() *Cycle {
	c.body.Release = false
	return c
}

// Commit applies the step atomically and at most once. Errors are those of [Transaction.Commit]. After any of them,
// pop and read the state again: cursor and state always agree.
func (c *Cycle) Commit(ctx context.Context) (result wire.CycleResult, err error) {
	if c.err != nil {
		return result, c.err
	}
	if err := batches.check(c.acks, c.body.Release); err != nil {
		return result, err
	}
	ctx, span := c.c.startSend(ctx, c.c.toTrace(c.body.Items, nil)...)
	r, err := c.c.ask(ctx, &call{method: "POST", path: "/streams/v1/cycle", body: c.body, repeatable: true, writes: jobResources(c.body.Items...)}, &result)
	if err == nil && !result.Success {
		err = &TransactionError{Reason: "cycle_rejected", Code: result.Code, Message: result.Error, Index: -1, Unsure: r.unsure}
	}
	if err == nil {
		batches.complete(c.acks)
	}
	span.end(err)
	return result, err
}
