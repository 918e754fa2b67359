package client

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/queengate/queengate/wire"
)

// ErrAlreadyDone matches, with errors.Is, the error of a transaction whose [Transaction.Once] marker exists.
var ErrAlreadyDone = errors.New("the step was committed before")

// KV adds key-value operations. They are evaluated before everything else.
func (t *Transaction) KV(ops ...KVOp) *Transaction {
	t.kv = append(t.kv, ops...)
	return t
}

// Once lets only the first transaction with this marker commit, until the TTL ends. The others fail with
// [ErrAlreadyDone] and change nothing, so their messages must still be acknowledged: [Transaction.AckAndCommit] does that.
func (t *Transaction) Once(namespace, key string, ttl time.Duration) *Transaction {
	return t.KV(KVOp{Op: wire.KVPutIfAbsent, Namespace: namespace, Key: key, Value: true, TTL: ttl, Required: true})
}

func (op KVOp) isMarker() bool { return op.Op == wire.KVPutIfAbsent && op.Required }

// Schedule adds timers.
func (t *Transaction) Schedule(timers ...Timer) *Transaction {
	for i := range timers {
		op, err := timers[i].encode()
		t.timers, t.err = append(t.timers, op), cmp.Or(t.err, err)
	}
	return t
}

// CancelTimer adds the cancellation of a timer. One that is not pending undoes nothing.
func (t *Transaction) CancelTimer(queue, key string) *Transaction {
	t.timers = append(t.timers, timerOp{Op: "cancel", Queue: queue, Key: key})
	return t
}

// safeToRepeat reports whether sending the transaction again after it committed would change nothing.
func (t *Transaction) safeToRepeat() bool {
	keyedTimers := slices.ContainsFunc(t.timers, func(op timerOp) bool { return op.Op != "push" })
	return slices.ContainsFunc(t.kv, KVOp.isMarker) || t.repeatable && !keyedTimers && !slices.ContainsFunc(t.kv, KVOp.writes)
}

// withRiders moves the results of KV and timer operations, which come last, to their own fields.
func (t *Transaction) withRiders(r *reply, result TransactionResult) (TransactionResult, error) {
	if len(t.kv)+len(t.timers) == 0 {
		return result, nil
	}
	var kv struct{ Results []KVResult }
	var timers struct{ Results []wire.TimerResult }
	if err := cmp.Or(r.decode(&kv), r.decode(&timers)); err != nil {
		return TransactionResult{}, err
	}
	firstKV, firstTimer := len(t.isPush), len(t.isPush)+len(t.kv)
	if len(kv.Results) != firstTimer+len(t.timers) {
		return TransactionResult{}, r.strange(errResultCount)
	}
	result.Results, result.KV, result.Timers = result.Results[:firstKV], kv.Results[firstKV:firstTimer], timers.Results[firstTimer:]
	return result, nil
}

func (r *TransactionResult) listSkipped() {
	for _, op := range r.Results {
		if op.Duplicate {
			r.Skipped = append(r.Skipped, SkippedPush{op.Queue, op.TransactionID})
		}
	}
	for _, timer := range r.Timers {
		if timer.Status == wire.TimerDuplicate {
			r.Skipped = append(r.Skipped, SkippedPush{timer.Queue, timer.TransactionID})
		}
	}
}

// explainPrecondition adds the details of a required KV operation that was not applied.
func (t *Transaction) explainPrecondition(r *reply, e *TransactionError) {
	p := &PreconditionError{Index: e.Index - len(t.isPush)}
	if e.Reason == string(wire.ReasonKVPrecondition) && p.Index >= 0 && p.Index < len(t.kv) && r.decode(p) == nil {
		e.Precondition, e.Message, e.alreadyDone = p, p.Error(), t.kv[p.Index].isMarker()
	}
}
