package client

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// Item is one message to push.
type Item struct {
	Queue     string // made by the first push
	Partition string // "" means wire.DefaultPartition; made by the first push

	// TransactionID is what a repeat is recognised by, within the partition and the queue's dedup window. "" means a
	// new UUID for every call; an id that follows from the data makes repeats across calls and restarts harmless.
	TransactionID string

	// Payload is anything that marshals to JSON; a json.RawMessage is sent as it is, nil as null. What encoding/json
	// would lose is refused: a string that is not UTF-8, or a struct with data but no exported field, as most errors are.
	Payload any

	// TraceID joins messages in traces; only a transaction keeps it, and only if it is a UUID and the item has no delay.
	TraceID string

	// Headers are optional: &Headers{"type": "order"}. The pointer keeps Item comparable.
	Headers *Headers

	// Delay or At makes the message a delayed job, which enters its partition only then. With neither it enters at once.
	// A delayed job needs a plan with timers and is never buffered. It is a duplicate also while another delayed job of
	// the partition has its id; an item without a delay is compared with those only if it has DedupUntil.
	Delay time.Duration // negative: due now
	At    time.Time     // by the server's clock

	// DedupUntil frees TransactionID for this push as soon as the newest job with it has started or finished. Such an item,
	// and any in the same request, is never buffered. A retry after a lost response can cost one extra run.
	DedupUntil wire.DedupUntil

	// Replace overwrites the time, payload and headers of the delayed job with this TransactionID, or else adds one. It needs
	// Delay or At. A job with the id that is already due stays, and makes the push a duplicate only under DedupUntil.
	Replace bool
}

// item is an Item on the wire.
type item struct {
	Queue         string          `json:"queue"`
	Partition     string          `json:"partition,omitempty"`
	TransactionID string          `json:"transactionId"`
	Payload       json.RawMessage `json:"payload"`
	TraceID       string          `json:"traceId,omitempty"`
	Headers       Headers         `json:"headers,omitempty"`
	DedupUntil    wire.DedupUntil `json:"dedupUntil,omitempty"`

	due     *dueTime // nil unless it is delayed
	replace bool
	named   bool // the application has chosen its id
}

// encode fixes the id and the bytes of an item, so that every repeat sends the same.
func (i Item) encode() (item, error) {
	payload, err := marshalValue(i.Payload)
	if err != nil {
		return item{}, fmt.Errorf("payload for queue %q: %w", i.Queue, err)
	}
	named := i.TransactionID != ""
	if !named {
		if i.DedupUntil != "" || i.Replace {
			return item{}, fmt.Errorf("item for queue %q: DedupUntil and Replace need a TransactionID", i.Queue)
		}
		id, err := uuid.NewV7()
		if err != nil {
			return item{}, err
		}
		i.TransactionID = id.String()
	}
	var headers Headers
	if i.Headers != nil {
		headers = maps.Clone(*i.Headers)
	}
	due, err := i.dueTime()
	return item{i.Queue, i.Partition, i.TransactionID, payload, i.TraceID, headers, i.DedupUntil, due, i.Replace, named}, err
}

// jobResources leaves out generated ids, which no other call can write.
func jobResources(items ...item) (writes []resource) {
	for n := range items {
		if i := &items[n]; i.named {
			writes = slices.Grow(writes, len(items)-n)
			writes = append(writes, jobResource(i.Queue, i.Partition, i.TransactionID))
		}
	}
	return writes
}

func (i *item) size() int { return len(i.Payload) + i.Headers.size() }

// PushResult is what became of one item.
type PushResult struct {
	MessageID     string       `json:"message_id"` // of a duplicate: the original's; "" when there is none yet
	TransactionID string       `json:"transaction_id"`
	Queue         string       `json:"queueName"`
	Status        wire.Verdict `json:"status"`
	Offset        int64        `json:"offset"`  // in the partition; -1 when it is not known yet (buffered, delayed) or there is none
	Error         string       `json:"error"`   // of a failed one
	Code          wire.Code    `json:"code"`    // of a failed one
	Outcome       wire.Outcome `json:"outcome"` // of a failed one: unknown when it may have been stored all the same
}

// Stored reports that the message is in safe hands: stored now (queued) or before (duplicate), or accepted on the disk
// of a broker whose database is away (buffered).
func (r *PushResult) Stored() bool {
	return r.Status == wire.Queued || r.Status == wire.Duplicate || r.Status == wire.Buffered
}

// PushError says that some items of a push were not stored. They may be pushed again with the ids in Results.
type PushError struct{ Results []PushResult }

// Error counts the failed items and quotes the first.
func (e *PushError) Error() string {
	n, text := 0, ""
	for i := range e.Results {
		if r := &e.Results[i]; !r.Stored() {
			if n++; n == 1 {
				text = r.Error
			}
		}
	}
	return fmt.Sprintf("%d of %d messages were not stored: %s", n, len(e.Results), text)
}

// Push stores items and returns a result for each, in their order. Within a partition the order of items, and of calls
// that follow each other, is the order of delivery. While the database is down, a broker buffers pushes to unordered
// queues, and the others are retried; see [Client.WithSpool].
//
// The items of one partition are stored together or not at all; those of different partitions are not. Items that fail
// temporarily are retried under [Options.Retry]. For more items than the plan allows at once, use [Client.PushAll].
// Delayed items follow the others in requests of their own, [wire.MaxTimerOps] at a time.
//
// Concurrent calls that each push one small item to the same queue share requests. Each still has its own result, retries and context.
//
// The error is a [*PushError] if single items failed, and an [*Error] if the whole call did; then nothing is stored,
// unless its outcome is unknown. In both cases the results carry every item's transaction id, generated ones included:
// repeat the push with those. Only an item that cannot be encoded gives no results, and nothing is sent then.
func (c *Client) Push(ctx context.Context, items ...Item) ([]PushResult, error) {
	return c.push(ctx, items, neverSplit)
}

// PushAll is [Client.Push] that splits the items, in order, when they are too many or too large for one request. An
// oversized item fails alone, so a partition's items may be stored in part.
func (c *Client) PushAll(ctx context.Context, items ...Item) ([]PushResult, error) {
	return c.push(ctx, items, partMayFit)
}

func (c *Client) push(ctx context.Context, items []Item, splitOn func(*Error) bool) ([]PushResult, error) {
	encoded := make([]item, len(items))
	for i := range items {
		var err error
		if encoded[i], err = items[i].encode(); err != nil {
			return nil, err
		}
	}
	ctx, span := c.startSend(ctx, c.toTrace(encoded, nil)...)
	p := c.newPushJob(encoded, splitOn)
	run := p.run
	if c.mayShare(ctx, encoded) {
		run = p.runShared
	}
	if len(encoded) == 1 && encoded[0].named {
		p.pushOneInOrder(ctx, run)
	} else {
		p.inOrder(ctx, run)
	}
	err := p.err()
	span.endPush(err, p.results...)
	return p.results, err
}

// err returns the error of a finished call.
func (p *pushJob) err() error {
	if !slices.ContainsFunc(p.results, func(r PushResult) bool { return !r.Stored() }) {
		return nil
	}
	for i, e := range p.errs {
		if e == nil || e != p.errs[0] || p.results[i].Outcome != e.Outcome {
			return &PushError{p.results}
		}
	}
	return p.errs[0]
}

// WithSpool returns a client that shares c's connections, and whose pushes, also those of a [Batcher], are buffered during a
// database outage or maintenance even if their queue is ordered. Later pushes can overtake a buffered one.
func (c *Client) WithSpool() *Client { return c.withSpooling(wire.SpoolAlways) }

// WithoutSpool is like [Client.WithSpool], but its pushes are never buffered, so a success means that the database has them.
func (c *Client) WithoutSpool() *Client { return c.withSpooling(wire.SpoolNever) }

func (c *Client) withSpooling(s wire.Spooling) *Client {
	other := *c
	other.spool = s.Query()
	return &other
}
