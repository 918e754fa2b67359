package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/queengate/queengate/wire"
)

// Transaction gathers pushes, settlements, KV operations and timers for one commit, all or none: with it a message is
// handed on exactly once. Build it, then commit it once. It is not safe for concurrent use.
type Transaction struct {
	c          *Client
	acks       []ack
	settled    []Settlement
	leases     []string
	made       map[string]bool // transaction ids made here: nobody else can have pushed them
	pushed     []item
	isPush     []bool // of each pushed item and settlement, in request order
	kv         []KVOp
	timers     []timerOp
	repeatable bool
	err        error
}

// Transaction returns an empty transaction.
func (c *Client) Transaction() *Transaction {
	return &Transaction{c: c, made: map[string]bool{}, repeatable: true}
}

// Push adds items. Unlike in a [Client.Push] a duplicate of a stored message undoes the transaction. Items with a delay
// or DedupUntil are the exception: their duplicates are listed in [TransactionResult].Skipped.
func (t *Transaction) Push(items ...Item) *Transaction {
	t.pushed = slices.Grow(t.pushed, len(items))
	for i := range items {
		e, err := items[i].encode()
		if err != nil && t.err == nil {
			t.err = err
		}
		if e.due != nil {
			t.timers = append(t.timers, e.delayedPush())
			continue
		}
		if items[i].TransactionID == "" {
			t.made[e.TransactionID] = true
		}
		t.pushed = append(t.pushed, e)
		t.isPush = append(t.isPush, true)
	}
	return t
}

// Ack adds messages as completed.
func (t *Transaction) Ack(messages ...Message) *Transaction {
	return t.Settle(withStatus(Completed, "", messages)...)
}

// Settle adds settlements, which obey the rules of [Client.Settle] and may be of different groups and leases.
func (t *Transaction) Settle(list ...Settlement) *Transaction {
	t.acks = slices.Grow(t.acks, len(list))
	t.settled = slices.Grow(t.settled, len(list))
	messages := make([]Message, len(list)) // copies, because the caller may change its own
	for i := range list {
		s := &list[i]
		a := s.encode()
		a.Type, a.Group = "ack", s.Message.Group
		messages[i] = *s.Message
		t.acks = append(t.acks, a)
		t.settled = append(t.settled, Settlement{Message: &messages[i], Status: s.Status})
		t.isPush = append(t.isPush, false)
		t.repeatable = t.repeatable && s.repeatable()
		if a.LeaseID != "" && !slices.Contains(t.leases, a.LeaseID) {
			t.leases = append(t.leases, a.LeaseID)
		}
	}
	return t
}

// TransactionResult is what a committed transaction did.
type TransactionResult struct {
	ID string

	// Results are those of the items pushed and then of the messages settled, each in the order they were added. That
	// holds whatever order the broker is set to answer in. They are nil with Before.
	Results []OperationResult

	// Before says that a repeat found the transaction committed by an earlier request of the same call, whose answer was
	// lost.
	Before bool

	KV     []KVResult         // in the order added
	Timers []wire.TimerResult // of timers and delayed items, in the order added

	// Skipped lists the pushes that stored nothing because they were duplicates, delayed ones last. After a lost response, the
	// original may be this transaction's own.
	Skipped []SkippedPush

	// AlreadyDone says that [Transaction.AckAndCommit] found the marker of [Transaction.Once]: this or another worker has
	// committed the step. There are no results.
	AlreadyDone bool
}

// SkippedPush names a push that a committed transaction left out.
type SkippedPush struct{ Queue, TransactionID string }

// OperationResult is what one operation of a committed transaction did.
type OperationResult struct {
	Type          string `json:"type"` // push or ack
	TransactionID string `json:"transactionId"`
	MessageID     string `json:"messageId"` // of a push
	Queue         string `json:"queueName"` // of a push
	Duplicate     bool   `json:"duplicate"` // of a push that repeats an earlier one of the transaction or, with DedupUntil, a job
	DLQ           bool   `json:"dlq"`       // of an ack: the message is a dead letter now
	Noop          bool   `json:"noop"`      // of an ack: the cursor had passed the message before
}

// TransactionError says that a transaction was undone: nothing of it is stored.
type TransactionError struct {
	Reason  string    // a word of the contract, such as duplicate or ack_rejected
	Code    wire.Code // why an ack or lease was refused, such as [wire.InvalidLease]; else usually empty
	Message string    // for people
	Index   int       // of the operation that failed, counting Results and then KV; -1 when it is none of them

	// Unsure says that an earlier request of the same call went without an answer: it may have been carried out, and
	// this refusal be its consequence.
	Unsure bool

	Precondition *PreconditionError // set if a required KV operation was the reason
	alreadyDone  bool
	cancel       error // a cancelledJob, or nil
}

// Error returns the reason and the text.
func (e *TransactionError) Error() string {
	if e.Unsure {
		return fmt.Sprintf("outcome of the transaction unknown: a response was lost, and the retry was undone (%s): %s", e.Reason, e.Message)
	}
	return fmt.Sprintf("the transaction was undone (%s): %s", e.Reason, e.Message)
}

// Is matches ErrLeaseLost and ErrAlreadyDone when they were the reason.
func (e *TransactionError) Is(target error) bool {
	return target == ErrLeaseLost && e.Code == wire.InvalidLease || target == ErrAlreadyDone && e.alreadyDone
}

// Unwrap returns the cancel that ended the transaction's lease, for [JobCancelled], or nil.
func (e *TransactionError) Unwrap() error { return e.cancel }

// Commit carries the transaction out. Errors: [*TransactionError] when it was undone, [*Error] when the call failed; the
// outcome of that says whether it may have been committed. It is repeated only if a repeat is recognised: settlements
// without a lease, other than completions, are not, nor are KV writes and timers; delayed items are. With
// [Transaction.Once] everything is.
func (t *Transaction) Commit(ctx context.Context) (TransactionResult, error) {
	reports, err := deferredFor(t.settled)
	if err != nil {
		return TransactionResult{}, err
	}
	if err := batches.check(t.settled, false); err != nil {
		return TransactionResult{}, err
	}
	ctx, span := t.startCommit(ctx)
	leased, finish := t.c.trackSettlements(append(slices.Clip(t.settled), reports...))
	var result TransactionResult
	switch {
	case len(reports) > 0:
		result, err = t.commitWith(ctx, leased, reports)
	case t.completesBatch():
		result, err = t.commitBatch(ctx, leased)
	default:
		result, err = t.commit(ctx, leased)
	}
	finish(func(int) (effect, error) {
		switch {
		case err == nil:
			return applied, nil
		case outcomeUnknown(err):
			return maybeApplied, nil
		case errors.Is(err, ErrLeaseLost) && len(t.leases) == 1:
			return leaseGone, lossCause(err)
		}
		return notApplied, nil
	})
	if err == nil {
		batches.settled(t.settled)
	}
	span.endCommit(err)
	return result, err
}

// AckAndCommit adds messages as completed, and commits. If the marker of [Transaction.Once] exists, it acknowledges only
// these messages and returns a result with AlreadyDone, not an error. Other errors are those of [Transaction.Commit]
// and [Client.Ack].
func (t *Transaction) AckAndCommit(ctx context.Context, messages ...Message) (TransactionResult, error) {
	result, err := t.Ack(messages...).Commit(ctx)
	if !errors.Is(err, ErrAlreadyDone) {
		return result, err
	}
	ackErr := t.c.Ack(ctx, messages...)
	if errors.Is(ackErr, ErrLeaseLost) && (outcomeUnknown(err) || outcomeUnknown(ackErr)) {
		// The request whose response was lost has probably ended the lease. If it expired instead, the messages are
		// delivered again and meet the marker.
		ackErr = nil
	}
	return TransactionResult{AlreadyDone: true}, ackErr
}

func (t *Transaction) commit(ctx context.Context, c *Client) (TransactionResult, error) {
	if t.err == nil && len(t.isPush)+len(t.kv)+len(t.timers) == 0 {
		t.err = errors.New("the transaction is empty")
	}
	if t.err != nil {
		return TransactionResult{}, t.err
	}
	body, err := t.encode()
	if err != nil {
		return TransactionResult{}, err
	}
	writes := append(jobResources(t.pushed...), slices.Concat(timerResources(t.timers...), kvResources(t.kv))...)
	r, err := c.do(ctx, &call{method: "POST", path: "/api/v1/transaction", body: body, repeatable: t.safeToRepeat(), writes: writes})
	if err != nil {
		return TransactionResult{}, err
	}
	answer, err := r.decodeTransaction(t)
	if err != nil {
		return TransactionResult{}, err
	}
	if answer.Order == "request" {
		answer.Results = t.pushesFirst(answer.Results, answer.Index)
	}
	if answer.Success {
		result, err := t.withRiders(r, TransactionResult{ID: answer.ID, Results: answer.Results})
		result.listSkipped()
		return result, err
	}
	e := &TransactionError{Reason: answer.Reason, Code: answer.Code, Message: answer.Error, Index: -1, Unsure: r.unsure}
	if answer.Index != nil {
		e.Index = *answer.Index
	}
	if answer.CancelledOffset != nil && len(t.leases) == 1 { // with several, the offset names no job
		e.cancel = cancelledJob(*answer.CancelledOffset)
	}
	t.explainPrecondition(r, e)
	// Pushes are counted before acks, so the index of a duplicate is that of an item.
	if r.unsure && answer.Reason == "duplicate" && e.Index >= 0 && e.Index < len(t.pushed) && t.made[t.pushed[e.Index].TransactionID] {
		return TransactionResult{ID: answer.ID, Before: true}, nil
	}
	return TransactionResult{}, e
}

// pushesFirst converts results, and the index of a failure unless it is nil, from request order to that of
// [TransactionResult.Results].
func (t *Transaction) pushesFirst(results []OperationResult, failed *int) []OperationResult {
	var pushes, acks []int
	for i, push := range t.isPush {
		if push {
			pushes = append(pushes, i)
		} else {
			acks = append(acks, i)
		}
	}
	order := append(pushes, acks...)
	for range len(t.kv) + len(t.timers) {
		order = append(order, len(order))
	}
	if failed != nil {
		*failed = slices.Index(order, *failed)
	}
	if len(results) != len(order) {
		return results
	}
	sorted := make([]OperationResult, len(order))
	for i, from := range order {
		sorted[i] = results[from]
	}
	return sorted
}
