package client

import (
	"context"
	"net/http/httptrace"
	"slices"
	"sync/atomic"

	"github.com/queengate/queengate/wire"
)

// Consecutive waiting calls of one kind take a single turn, so that a busy id or key is not limited to one call per round trip.

// sharedTurn sends the writes of several calls. They keep their places in the queue until it ends, or until they give up.
type sharedTurn struct {
	callers atomic.Int32 // that still wait for a result
	abort   context.CancelFunc
	done    chan struct{}
	results map[*orderedCall]any // readable after done is closed
}

// A writeResult is what one write of a turn has led to.
type writeResult interface {
	// unsent reports whether its request ended with errCallerLeft.
	unsent() bool
}

// writeTogether sends k.write after the client's earlier writes to its resource. send returns a result for each write, in order.
// It gets the caller's context if the write goes alone.
func writeTogether[W any, R writeResult](
	ctx context.Context, c *Client, k *orderedCall, send func(context.Context, []W) []R,
) (result R, _ *Error) {
	if !c.pushes.enabled || c.waitOut != nil || ctx.Err() != nil || httptrace.ContextClientTrace(ctx) != nil {
		k.kind = "" // the request depends on the caller's context
	}
	k.caller, k.lacksToken = ctx, c.tokens != nil
	if e := c.awaitTurn(ctx, k); e != nil {
		return result, e
	}
	defer c.writes.leave(k)
	turn := shareTurn(c, k, send)
	if turn == nil {
		return send(ctx, []W{k.write.(W)})[0], nil
	}
	select {
	case <-turn.done:
		if result, sent := turn.results[k].(R); sent {
			return result, nil
		}
	case <-ctx.Done():
		if turn.callers.Add(-1) == 0 {
			turn.abort()
			<-turn.done // no attempt may follow the next call's request
		}
	}
	return result, &Error{Outcome: wire.OutcomeUnknown, Attempts: 1, cause: context.Cause(ctx)}
}

// shareTurn returns the turn that has taken k, or else starts one with the calls behind k. It returns nil if k is alone.
func shareTurn[W any, R writeResult](c *Client, k *orderedCall, send func(context.Context, []W) []R) *sharedTurn {
	o := &c.writes
	o.mu.Lock()
	defer o.mu.Unlock()
	if k.shared != nil {
		return k.shared
	}
	turn := new(sharedTurn)
	calls := append([]*orderedCall{k}, o.startFollowers(k, turn)...)
	if len(calls) == 1 {
		return nil
	}
	ctx, abort := context.WithCancel(context.Background())
	if c.tokens != nil {
		held := &heldToken{token: k.token}
		for _, call := range calls {
			held.callers = append(held.callers, call.caller)
		}
		ctx = c.tokens.use(ctx, held)
	}
	turn.abort, turn.done, turn.results = abort, make(chan struct{}), map[*orderedCall]any{}
	turn.callers.Store(int32(len(calls)))
	go func() {
		defer close(turn.done)
		defer abort()
		sendForWaiting(ctx, calls, turn.results, send)
	}()
	return turn
}

// sendForWaiting sends the writes of the calls whose callers still wait, and records their results.
func sendForWaiting[W any, R writeResult](
	ctx context.Context, calls []*orderedCall, results map[*orderedCall]any, send func(context.Context, []W) []R,
) {
	for {
		calls = slices.DeleteFunc(calls, func(call *orderedCall) bool { return call.caller.Err() != nil || results[call] != nil })
		if len(calls) == 0 {
			return
		}
		writes, callers := make([]W, len(calls)), make([]context.Context, len(calls))
		for i, call := range calls {
			writes[i], callers[i] = call.write.(W), call.caller
		}
		for i, result := range send(withCallers(ctx, callers), writes) {
			if !result.unsent() {
				results[calls[i]] = result
			}
		}
	}
}
