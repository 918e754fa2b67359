package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/queengate/queengate/wire"
)

// extent is what the server's limits apply to.
type extent struct {
	size  int
	delay time.Duration
}

func (e extent) max(other extent) extent {
	return extent{max(e.size, other.size), max(e.delay, other.delay)}
}

// overwrite is a put or a timer, which replaces the one before it completely.
type overwrite[R any] struct {
	extent
	send     func(context.Context) (R, error)
	replaced func(newer R) R // returns the result if a newer write was stored instead
}

type overwriteResult[R any] struct {
	value R
	err   error
}

func (r overwriteResult[R]) unsent() bool { return errors.Is(r.err, errCallerLeft) }

// writeNewest is writeTogether for overwrites, of which only the newest needs to be sent.
func writeNewest[R any](ctx context.Context, c *Client, writes []resource, kind string, w overwrite[R]) (R, error) {
	k := &orderedCall{writes: writes, kind: kind, write: w}
	own, e := writeTogether(ctx, c, k, func(ctx context.Context, all []overwrite[R]) []overwriteResult[R] {
		return sendNewest(ctx, &c.writes, writes[0].kind, all)
	})
	if e != nil {
		return own.value, e
	}
	return own.value, own.err
}

// sendNewest gives each write its result with as few requests as it can. It skips a write only if the server has accepted one
// at least as large, and only if the newer one was not refused.
func sendNewest[R any](ctx context.Context, o *writeOrder, kind string, writes []overwrite[R]) []overwriteResult[R] {
	results, pending := make([]overwriteResult[R], len(writes)), make([]int, len(writes))
	for i := range pending {
		pending[i] = i
	}
	for refusals := 0; len(pending) > 0; {
		at, accepted := len(pending)-1, o.accept(kind, extent{})
		for i := at - 1; i >= 0; i-- {
			if covered := accepted.max(writes[pending[at]].extent); covered.max(writes[pending[i]].extent) != covered {
				at = i
			}
		}
		sent := pending[at]
		value, err := writes[sent].send(ctx)
		results[sent], pending = overwriteResult[R]{value, err}, slices.Delete(pending, at, at+1)
		if e, ok := errors.AsType[*Error](err); ok && !e.Temporary() && e.Outcome == wire.OutcomeNone {
			if causedByItems(e) {
				continue
			}
			if refusals++; refusals < 2 { // a second one, such as of a revoked key, stands for all
				continue
			}
		}
		if err == nil {
			o.accept(kind, writes[sent].extent)
		}
		for _, i := range pending[:at] {
			if results[i].err = err; err == nil {
				results[i].value = writes[i].replaced(value)
			}
		}
		pending = pending[at:]
	}
	return results
}

// accept records an overwrite that the server has accepted, and returns the largest so far.
func (o *writeOrder) accept(kind string, e extent) extent {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.accepted[kind] = o.accepted[kind].max(e)
	return o.accepted[kind]
}
