package groupcommit

import (
	"fmt"
	"slices"
	"time"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

const (
	// maxRetries limits the retries of a bundle after a deadlock or a serialization failure.
	maxRetries = 3
	// Finding one bad segment takes two calls per halving. An error that affects all segments may use this many more
	// calls before the rest fail together.
	spareSplits = 16
)

// failed retries, bisects or fails the parts of a call that returned an error.
func (w *worker) failed(parts []part, err error) {
	action, e := classify(err)
	switch {
	case action == actionRetry && w.retries > 0:
		w.retries--
		w.send(parts)
	case action == actionTimeout && w.index >= 0:
		for i := range parts {
			w.tooSlow(&parts[i], e)
		}
	case action == actionBisect && w.splits > 0 && w.bisect(parts):
	default:
		for i := range parts {
			w.fail(&parts[i], e)
		}
	}
}

// tooSlow handles a part of a bundle that timed out. A search of a whole dedup window is the likely cause, so such a part
// gets a call of its own. Other parts are retried once and then fail.
func (w *worker) tooSlow(p *part, e *wire.Error) {
	bt := p.batch
	switch {
	case bt.part.DedupWindow > 0 && bt.verified.Offset < 0:
		bt.alone = true
	case bt.slow:
		w.fail(p, e)
		return
	}
	bt.slow = true
	bt.keep(p.live, bt.verified)
}

// bisect bisects: it sends the two halves of parts one after the other. A single segment is split between two pushes. It
// returns false if nothing can be split.
func (w *worker) bisect(parts []part) bool {
	var halves [2][]part
	if n := len(parts); n > 1 {
		halves = [2][]part{parts[:n/2], parts[n/2:]}
	} else {
		p := parts[0]
		owner := func(k int) *push { return p.batch.items[p.live[k]].push }
		cut := len(p.live) / 2
		for cut < len(p.live) && cut > 0 && owner(cut) == owner(cut-1) {
			cut++
		}
		if cut == len(p.live) {
			cut = slices.IndexFunc(p.live, func(i int32) bool { return p.batch.items[i].push != owner(0) })
		}
		if cut <= 0 {
			return false
		}
		halves = [2][]part{{{p.batch, p.live[:cut]}}, {{p.batch, p.live[cut:]}}}
	}
	w.stats.Splits++
	for _, half := range halves {
		w.splits--
		rest := half[:0:0]
		for _, p := range half {
			if len(p.batch.next) > 0 {
				p.batch.keep(p.live, p.batch.verified) // keep the order: its earlier frames are not stored yet
			} else {
				rest = append(rest, p)
			}
		}
		if len(rest) > 0 {
			w.send(rest)
		}
	}
	return true
}

func (w *worker) fail(p *part, e *wire.Error) {
	for _, i := range p.live {
		w.decide(p.batch, i, Result{Err: e})
	}
}

// errorAction is how to handle the error of a call.
type errorAction uint8

const (
	actionFail    errorAction = iota // fail all frames
	actionRetry                      // rolled back by a conflict with another transaction: retry
	actionTimeout                    // timed out
	actionBisect                     // one push is at fault: bisect
)

// classify classifies the error of a call. Frames may be sent again only if the call is known to have written nothing.
func classify(err error) (errorAction, *wire.Error) {
	e := wire.AsError(pg.Error("push", err))
	switch state := pg.State(err); {
	case pg.Retryable(err):
		return actionRetry, e
	case state == "57014" || state == "55P03": // statement_timeout, lock_timeout
		return actionTimeout, timeoutError(err)
	case e.Outcome == wire.OutcomeUnknown || e.Code == wire.DatabaseUnavailable:
		return actionFail, e
	}
	return actionBisect, e
}

func internal(outcome wire.Outcome, cause error) *wire.Error {
	e := wire.Wrap(wire.Internal, cause)
	e.Outcome = outcome
	return e
}

// timeoutError is the error for frames whose call hit the session's statement or lock timeout.
func timeoutError(cause error) *wire.Error {
	e := wire.Wrap(wire.DatabaseUnavailable, fmt.Errorf("%w: %w", dbwork.ErrPushTimedOut, cause))
	e.Detail, e.RetryAfter, e.Outcome = "the database hit its statement or lock time limit; retry the push", time.Second, wire.OutcomeNone
	return e
}
