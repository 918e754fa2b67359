package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/queengate/queengate/wire"
)

// Status is what a reader reports about a message.
type Status string

const (
	Completed Status = "completed" // done: the cursor moves past it
	Failed    Status = "failed"    // deliver again, and charge an attempt; beyond the queue's limit it becomes a dead letter
	Released  Status = "retry"     // deliver again and charge nothing
	Rejected  Status = "dlq"       // make it a dead letter now

	unstarted Status = "unstarted" // Released, for a prefetched job that no handler has seen
)

// Settlement is the outcome of one message.
type Settlement struct {
	Message *Message
	Status  Status // "" means Completed
	Reason  string // kept with a dead letter; of no use with Completed

	// Delay makes the group wait before it reads the message's partition again, up to [wire.MaxRetryDelay]. It needs Failed
	// or Released, and replaces the queue's backoff. Zero sets none.
	Delay time.Duration
	// HoldPartition applies Delay to all jobs of an unordered partition. Without it, only this job waits there.
	HoldPartition bool
}

// AckResult is the answer to one [Settlement].
type AckResult struct {
	TransactionID string `json:"transactionId"`
	Success       bool   `json:"success"`       // it was carried out
	Error         string `json:"error"`         // why not
	LeaseReleased bool   `json:"leaseReleased"` // the call ended the lease of the message's partition
	DLQ           bool   `json:"dlq"`           // the message is a dead letter now
	Noop          bool   `json:"noop"`          // the cursor had passed it before

	// Code names the reason of a refusal, such as [wire.InvalidLease].
	Code wire.Code `json:"code"`

	// Outcome is set when the item could not be decided: unknown when it may have been carried out all the same.
	Outcome wire.Outcome `json:"outcome"`

	// CancelledOffset names the job whose cancel has ended the lease, if that is why the item was refused.
	CancelledOffset *int64 `json:"cancelledOffset,omitempty"`
}

// AckError says that some settlements were not carried out. errors.Is finds [ErrLeaseLost] in it.
type AckError struct {
	Results []AckResult

	// Unsure says that an earlier request of the same call went without an answer: what is refused now may have been
	// carried out then, and its lease have ended by that.
	Unsure bool
}

// Error counts the refused settlements and quotes the first.
func (e *AckError) Error() string {
	n, text := 0, ""
	for i := range e.Results {
		if r := &e.Results[i]; !r.Success {
			if n++; n == 1 {
				if text = r.Error; r.CancelledOffset != nil {
					text = leaseLoss(r.CancelledOffset).Error()
				}
			}
		}
	}
	if e.Unsure {
		return fmt.Sprintf("outcome unknown for %d of %d messages: a response was lost, and the retry got: %s", n, len(e.Results), text)
	}
	return fmt.Sprintf("%d of %d messages were not settled: %s", n, len(e.Results), text)
}

// Is reports that target is ErrLeaseLost and a settlement was refused for that.
func (e *AckError) Is(target error) bool {
	if target != ErrLeaseLost {
		return false
	}
	for i := range e.Results {
		if !e.Results[i].Success && e.Results[i].Code == wire.InvalidLease {
			return true
		}
	}
	return false
}

// Ack settles messages as completed. See [Client.Settle].
func (c *Client) Ack(ctx context.Context, messages ...Message) error {
	return c.settleAll(ctx, Completed, "", messages)
}

// Nack settles messages as failed: they are delivered again and, beyond the queue's limit, become dead letters with the
// reason. On an ordered queue, one call charges one attempt per partition, however many messages it names.
// See [Client.Settle].
func (c *Client) Nack(ctx context.Context, reason string, messages ...Message) error {
	return c.settleAll(ctx, Failed, reason, messages)
}

// Release gives messages back unsettled: they are delivered again at once and nothing is charged. See [Client.Settle].
func (c *Client) Release(ctx context.Context, messages ...Message) error {
	return c.settleAll(ctx, Released, "", messages)
}

func (c *Client) settleAll(ctx context.Context, status Status, reason string, messages []Message) error {
	_, err := c.Settle(ctx, withStatus(status, reason, messages)...)
	return err
}

func withStatus(status Status, reason string, messages []Message) []Settlement {
	list := make([]Settlement, len(messages))
	for i := range messages {
		list[i] = Settlement{Message: &messages[i], Status: status, Reason: reason}
	}
	return list
}

// ack is a Settlement on the wire.
type ack struct {
	Type          string `json:"type,omitempty"` // in a transaction
	TransactionID string `json:"transactionId"`
	PartitionID   string `json:"partitionId"`
	Status        Status `json:"status"`
	Error         string `json:"error,omitempty"`
	LeaseID       string `json:"leaseId,omitempty"`
	DelayMs       int64  `json:"delayMs,omitempty"`
	HoldPartition bool   `json:"holdPartition,omitempty"`
	Unstarted     bool   `json:"unstarted,omitempty"`
	Group         string `json:"consumerGroup,omitempty"` // in a transaction
}

func (s *Settlement) encode() ack {
	a := ack{
		TransactionID: s.Message.TransactionID, PartitionID: s.Message.PartitionID, Status: cmp.Or(s.Status, Completed), Error: s.Reason,
		LeaseID: s.Message.LeaseID, DelayMs: millisUp(s.Delay), HoldPartition: s.HoldPartition && s.Delay > 0,
	}
	if s.Status == unstarted {
		a.Status, a.Unstarted = Released, true
	}
	return a
}

// millisUp rounds d up to milliseconds, so that a short delay is not sent as none.
func millisUp(d time.Duration) int64 {
	if d%time.Millisecond > 0 {
		return d.Milliseconds() + 1
	}
	return d.Milliseconds()
}

// repeatable reports that settling twice does no harm: under a lease the second time is refused, and a completion moves
// the cursor to where it is. A failure without a lease would hit whoever holds the partition by then.
func (s *Settlement) repeatable() bool { return s.Message.LeaseID != "" || s.Status == Completed }

// Settle reports the outcome of messages of one group, and returns a result for each, in their order. One call takes
// at most [wire.MaxAcks].
//
// In an ordered partition the earliest message that is not completed decides: completions before it count, those after it
// do not, and the rest of the lease is delivered again. On an unordered queue each message gets its own result.
//
// The earlier messages of a partition in that pop must be completed already, or be part of the call. Otherwise it sends
// nothing and returns an error. When some were not carried out, the results come with an [*AckError]; a failed request is an
// [*Error].
//
// A consumer of this client does not settle again what its handler has settled, here or in a transaction.
func (c *Client) Settle(ctx context.Context, list ...Settlement) ([]AckResult, error) {
	reports, err := deferredFor(list)
	if err != nil {
		return nil, err
	}
	if err := batches.check(list, false); err != nil {
		return nil, err
	}
	batches.complete(list) // their work is done even if this request fails, so a later ack may cover them
	all := append(slices.Clip(list), reports...)
	leased, finish := c.trackSettlements(all)
	results, err := leased.settle(ctx, all)
	finish(func(i int) (effect, error) {
		switch {
		case results != nil && results[i].Success:
			return applied, nil
		case outcomeUnknown(err) || results != nil && results[i].Outcome == wire.OutcomeUnknown:
			return maybeApplied, nil
		case results != nil && results[i].Code == wire.InvalidLease:
			return leaseGone, leaseLoss(results[i].CancelledOffset)
		}
		return notApplied, nil
	})
	results = results[:min(len(list), len(results))]
	for i, r := range results {
		if r.LeaseReleased || r.Code == wire.InvalidLease {
			batches.forget(leaseKey{list[i].Message.LeaseID, list[i].Message.PartitionID})
		}
	}
	if e, ok := errors.AsType[*AckError](err); ok {
		e.Results = results
	}
	return results, err
}

// outcomeUnknown reports whether the call that returned err may have taken effect.
func outcomeUnknown(err error) bool {
	if e, ok := errors.AsType[*AckError](err); ok {
		return e.Unsure
	}
	if e, ok := errors.AsType[*TransactionError](err); ok {
		return e.Unsure
	}
	e, ok := errors.AsType[*Error](err)
	return ok && e.Outcome != wire.OutcomeNone
}

func (c *Client) settle(ctx context.Context, list []Settlement) ([]AckResult, error) {
	results, err := c.sendAcks(ctx, list, nil)
	return c.repeatUndecided(ctx, list, results, err)
}

func (r AckResult) undecided() bool { return !r.Success && r.Outcome != "" }

// repeatUndecided resends a consumer's settlements that failed in the database, and returns the final results and error.
func (c *Client) repeatUndecided(ctx context.Context, list []Settlement, results []AckResult, err error) ([]AckResult, error) {
	var faults streak
	for c.lease.length > 0 && slices.ContainsFunc(results, AckResult.undecided) {
		var again []Settlement
		var places []int
		unsure := outcomeUnknown(err)
		for i, r := range results {
			if r.undecided() && list[i].repeatable() {
				again, places, unsure = append(again, list[i]), append(places, i), unsure || r.Outcome == wire.OutcomeUnknown
			}
		}
		if faults.add(); again == nil || c.retry.givesUp(faults, false) && c.leaseLeft() <= 0 {
			break
		}
		pause := c.pauseAfter(faults.count, new(Error))
		if c.logRetry(ctx, faults.count, pause, err); !sleep(ctx, pause) {
			break
		}
		repeated, repeatErr := c.sendAcks(ctx, again, nil)
		for i, r := range repeated {
			results[places[i]] = r
		}
		if err = ackError(results, unsure || outcomeUnknown(repeatErr)); repeated == nil {
			break
		}
	}
	return results, err
}

// ackError returns nil if all results are successes.
func ackError(results []AckResult, unsure bool) error {
	if slices.ContainsFunc(results, func(r AckResult) bool { return !r.Success }) {
		return &AckError{results, unsure}
	}
	return nil
}

// sendAcks makes one call. next may be nil.
func (c *Client) sendAcks(ctx context.Context, list []Settlement, next *nextPop) ([]AckResult, error) {
	if len(list) == 0 {
		return []AckResult{}, nil
	}
	group := list[0].Message.Group
	k := call{method: "POST", path: "/api/v1/ack/batch", repeatable: true, leaseSlot: true}
	for i := range list {
		if list[i].Message.Group != group {
			return nil, errors.New("messages of different groups cannot be settled in one call")
		}
		k.repeatable = k.repeatable && list[i].repeatable()
	}
	k.body = encodeAcks(list, group)
	if next != nil {
		k.path, k.onOverdue, k.lostPops = k.path+next.query, next.onOverdue, next.lostPops
	}
	r, err := c.do(ctx, &k)
	if err != nil {
		return nil, err
	}
	results, err := r.decodeAcksAndNext(len(list), next)
	if err != nil {
		return nil, err
	}
	if len(results) != len(list) {
		return nil, r.strange(fmt.Errorf("%d results for %d messages", len(results), len(list)))
	}
	for i := range results {
		c.noteOutage(results[i].Code)
	}
	return results, ackError(results, r.unsure)
}

// Extend makes a lease end d from now, in whole seconds, in all its partitions, and never earlier than it would; 0 means
// the queue's lease time, at least a minute. It returns the new end, by the server's clock, or [ErrLeaseLost].
func (c *Client) Extend(ctx context.Context, leaseID string, d time.Duration) (time.Time, error) {
	return c.extend(ctx, leaseID, d, nil)
}

func (c *Client) extend(ctx context.Context, leaseID string, d time.Duration, onOverdue func()) (time.Time, error) {
	var body struct {
		Seconds int `json:"seconds,omitempty"`
	}
	body.Seconds = seconds(d)
	var answer struct {
		Success         bool      `json:"success"`
		ExpiresAt       time.Time `json:"expiresAt"`
		CancelledOffset *int64    `json:"cancelledOffset"`
	}
	k := call{method: "POST", path: "/api/v1/lease/" + url.PathEscape(leaseID) + "/extend", body: body, repeatable: true, leaseSlot: true, onOverdue: onOverdue}
	if _, err := c.ask(ctx, &k, &answer); err != nil {
		return time.Time{}, err
	}
	if !answer.Success {
		return time.Time{}, leaseLoss(answer.CancelledOffset)
	}
	batches.extend(leaseID, max(d, time.Until(answer.ExpiresAt)))
	return answer.ExpiresAt, nil
}
