package client

import (
	"context"
	"encoding/json"
	"net/url"
	"strconv"
	"time"

	"github.com/queengate/queengate/wire"
)

func (c *Client) read(ctx context.Context, path string, q url.Values, out any) error {
	_, err := c.ask(ctx, &call{method: "GET", path: "/api/v1" + path + query(q), repeatable: true}, out)
	return err
}

// BlockedPartitions returns up to 1,000 partitions whose next message keeps failing or being redelivered, the most delivered
// first. queue and group may be "" for all.
func (c *Client) BlockedPartitions(ctx context.Context, queue, group string) (list wire.BlockedPartitions, err error) {
	q := (&DeadLetterFilter{Queue: queue, Group: group}).query()
	q.Set("limit", "1000")
	err = c.read(ctx, "/blocked-partitions", q, &list)
	return list, err
}

// Backlog returns the pending messages of a queue over time, or of all queues for "". A zero to means now, and a zero from an
// hour before to. Longer ranges have wider buckets.
func (c *Client) Backlog(ctx context.Context, queue string, from, to time.Time) ([]wire.BacklogPoint, error) {
	var history struct {
		Series []wire.BacklogPoint `json:"series"`
	}
	err := c.read(ctx, "/analytics/backlog", (&DeadLetterFilter{Queue: queue, From: from, To: to}).query(), &history)
	return history.Series, err
}

// TimerQueues returns the queues that have pending timers.
func (c *Client) TimerQueues(ctx context.Context) ([]wire.TimerQueue, error) {
	var list struct {
		Queues []wire.TimerQueue `json:"queues"`
	}
	err := c.read(ctx, "/resources/timers", nil, &list)
	return list.Queues, err
}

// Search describes a search for messages. Text is required.
type Search struct {
	Text             string    // a whole id, or a part of the payload in any letter case
	In               string    // "messageId", "transactionId" or "payload"; "": all three
	Queue, Partition string    // "": all
	From, To         time.Time // of pushing; To includes its minute
	Limit            int       // matches per step; 0 means 50, at most 100
}

// SearchMessages runs one step of a search, which reads a few megabytes. cursor is "" for the first step, then the NextCursor
// of the previous one. The search is complete when NextCursor is nil; to stop earlier, make no further call.
func (c *Client) SearchMessages(ctx context.Context, s Search, cursor string) (page wire.SearchPage, err error) {
	q := (&DeadLetterFilter{Queue: s.Queue, Partition: s.Partition, From: s.From, To: s.To}).query()
	set(q, "q", s.Text)
	set(q, "in", s.In)
	set(q, "cursor", cursor)
	if s.Limit > 0 {
		q.Set("limit", strconv.Itoa(s.Limit))
	}
	err = c.read(ctx, "/messages/search", q, &page)
	return page, err
}

// StoredMessage is a message that was read without consuming it.
type StoredMessage struct {
	ID            string          `json:"id"`
	TransactionID string          `json:"transactionId"`
	Queue         string          `json:"queue"`
	Partition     string          `json:"partition"`
	PartitionID   string          `json:"partitionId"`
	Offset        int64           `json:"offset"`
	Status        string          `json:"status"` // pending, processing, completed or dead_letter
	CreatedAt     time.Time       `json:"createdAt"`
	Data          json.RawMessage `json:"data"`            // null if the key may not see it:
	Withheld      bool            `json:"payloadWithheld"` // it has neither the scope consume nor read:payload
	Headers       Headers         `json:"headers,omitempty"`
	Groups        []GroupDelivery `json:"consumerGroups"`
	wire.JobState
}

// GroupDelivery is the state of a [StoredMessage] in one group. Delivery is zero once the group has consumed it.
type GroupDelivery struct {
	Group      string           `json:"name"`
	Consumed   bool             `json:"consumed"`
	State      string           `json:"state,omitempty"`      // as in [wire.JobState]
	DeadLetter *GroupDeadLetter `json:"deadLetter,omitempty"` // nil if the group has not given up on the message
	wire.Delivery
}

// GroupDeadLetter is a group's newest dead letter of a [StoredMessage].
type GroupDeadLetter struct {
	ID       string    `json:"id"` // empty once it has been replayed
	Error    string    `json:"error"`
	Failures int       `json:"failures"`
	FailedAt time.Time `json:"failedAt"`
}

// MessageAt returns the message at an offset. One that is not retained is an [*Error] with Status 404.
func (c *Client) MessageAt(ctx context.Context, partitionID string, offset int64) (m StoredMessage, err error) {
	err = c.read(ctx, "/partitions/"+url.PathEscape(partitionID)+"/messages/"+strconv.FormatInt(offset, 10), nil, &m)
	return m, err
}

// DeadLetterMessage unblocks a partition: it moves m, which must be the group's next message, to the dead letters and returns
// the dead letter's id. group "" means the readers without one. A leased message is refused, unless force ends that lease.
func (c *Client) DeadLetterMessage(ctx context.Context, m *StoredMessage, group, reason string, force bool) (id string, err error) {
	body := struct {
		Group  string `json:"consumerGroup,omitempty"`
		Error  string `json:"error,omitempty"`
		Offset int64  `json:"offset"`
		Force  bool   `json:"force"`
	}{group, reason, m.Offset, force}
	var result struct {
		ID string `json:"dlqId"`
	}
	path := "/api/v1/messages/" + url.PathEscape(m.PartitionID) + "/" + url.PathEscape(m.TransactionID) + "/dlq"
	_, err = c.ask(ctx, &call{method: "POST", path: path, body: body}, &result)
	return result.ID, err
}

// ErrorSignature counts the dead letters whose errors differ only in ids and in numbers other than status codes.
type ErrorSignature struct {
	Signature    string    `json:"signature"` // for [DeadLetterFilter]
	Count        int64     `json:"count"`
	Groups       []string  `json:"consumerGroups"`
	LastFailedAt time.Time `json:"lastFailedAt"`
}

// ErrorSignatures groups the newest 10,000 dead letters of a queue by error, and returns the 200 most frequent.
func (c *Client) ErrorSignatures(ctx context.Context, queue string) ([]ErrorSignature, error) {
	var list struct {
		Signatures []ErrorSignature `json:"signatures"`
	}
	err := c.read(ctx, "/analytics/dlq-signatures", url.Values{"queue": {queue}}, &list)
	return list.Signatures, err
}
