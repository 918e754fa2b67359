package client

import (
	"context"
	"encoding/json"
	"strconv"
	"time"

	"github.com/queengate/queengate/wire"
)

// JobFilter selects the jobs of one consumer group in one state. Queue is required.
type JobFilter struct {
	Queue     string
	Group     string // "": the default group, or the first one if only named groups read the queue
	State     string // "waiting" (the default), "delayed", "running", "retrying" or "dead"
	Partition string // "": all
	Limit     int    // jobs per page; 0 means 100, at most 1,000
}

// JobPage is a page of [Client.Jobs].
type JobPage struct {
	Group      string          `json:"consumerGroup"`
	Groups     []string        `json:"consumerGroups"` // all that read the queue
	Counts     *wire.JobCounts `json:"counts"`         // nil after the first page
	Jobs       []ListedJob     `json:"jobs"`
	NextCursor string          `json:"nextCursor,omitempty"` // "" on the last page

	// Paused means that the group is paused on the queue, and gets none of its jobs.
	Paused bool `json:"paused,omitempty"`

	// WaitingFor names the queue options that keep the group from getting its due jobs. Only the first page has it.
	WaitingFor []wire.JobWait `json:"waitingFor,omitempty"`
}

// ListedJob is a message with its state in one group. A delayed job has the Offset -1; name it by its TimerKey.
type ListedJob struct {
	ID            string    `json:"id"`
	TransactionID string    `json:"transactionId"`
	Partition     string    `json:"partition"`
	PartitionID   string    `json:"partitionId"`
	Offset        int64     `json:"offset"`
	CreatedAt     time.Time `json:"createdAt"`
	wire.JobState
	LeaseExpiresAt time.Time       `json:"leaseExpiresAt,omitzero"`
	Data           json.RawMessage `json:"data"`
	Withheld       bool            `json:"payloadWithheld"` // Data is null because the key may not see it
	Headers        Headers         `json:"headers,omitempty"`
}

// Jobs returns a page of jobs, on either kind of queue. They come by partition and offset; dead jobs come with the latest
// failure first, and delayed jobs with the next one due. cursor is "" for the first page, then the NextCursor of the previous
// one. An unknown queue or group is an [*Error] with Status 404.
func (c *Client) Jobs(ctx context.Context, f JobFilter, cursor string) (page JobPage, err error) {
	q := (&DeadLetterFilter{Queue: f.Queue, Group: f.Group, Partition: f.Partition}).query()
	set(q, "state", f.State)
	set(q, "cursor", cursor)
	if f.Limit > 0 {
		q.Set("limit", strconv.Itoa(f.Limit))
	}
	err = c.read(ctx, "/jobs", q, &page)
	return page, err
}
