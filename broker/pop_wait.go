package broker

import (
	"context"
	"fmt"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/internal/wait"
)

// popState is what a pop does next when it has no messages yet.
//
//	                  messages, an error, or an empty pop without wait=true
//	register --> claiming --------------------------------------------------------> done
//	              |    ^                                                             ^
//	              |    +--------------------- park.Ready ------------+               |
//	              |                                                  |               |
//	              +-- nothing is ready -------> parked (detached) ---+   deadline,   |
//	              +-- database unavailable ---> backing off ---------+-- hang-up ----+
//	              +-- pops are paused --------> paused --------------+   or drain
//
// The handler's goroutine owns the pop in every state except one: a parked pop is normally detached. Its handler has
// returned and released the request and buffers. That leaves 2 to 3 KB: the popCall, its waiter, and a connection with a
// hang-up watcher. parkDetached parks it in a new goroutine. After that none owns it, and only three things touch it:
//
//   - OnHangUp, from the watcher's goroutine, which ends the wait;
//   - beginHandoff, from a push's goroutine, under the park mutex that also guards waking;
//   - resume, once per wait, in a new goroutine that becomes the owner and has the server call the handler again.
//
// A pop that cannot be detached blocks in its handler while it is parked. Claiming can block too: for response memory
// (reserveMemory) and for the queue's minPopWaitTime (waitForFullBatch). See docs/design/delivery.md.
type popState uint8

const (
	popClaiming   popState = iota // attempt a claim
	popParked                     // wait for a partition to become ready
	popBackingOff                 // wait for the database to become available
	popPaused                     // wait for an operator to resume pops
	popDone                       // respond
)

const (
	// databaseBackoff is the pause between a long poll's attempts while the database is unavailable.
	databaseBackoff = 500 * time.Millisecond
	// pauseRecheck is how often a paused poll checks the switch, in case pops resumed just before its wait began.
	pauseRecheck = 10 * time.Second
)

// popWait is the state of a pop's waits.
type popWait struct {
	batchDeadline time.Time // end of minPopWaitTime, counted from the first reserved partition
	claimErr      error     // of the last claim
	failedAt      time.Time // when that failed

	// For a detached pop.
	conn         *netconn.Detached // nil while a handler owns the connection
	wake         park.Wake         // why the last detached wait ended
	cannotDetach bool              // the detached connection could not be watched
}

// noteAttempt records whether the last claim failed. Finding nothing ready right after a failure is no recovery: the
// partitions are still held back, or another poll is failing on them.
func (w *popWait) noteAttempt(a claimAttempt) {
	if a.err != nil {
		w.claimErr, w.failedAt = a.err, time.Now()
	} else if w.claimErr != nil && (!a.nothingReady() || time.Since(w.failedAt) > 2*databaseBackoff) {
		w.claimErr = nil
	}
}

// watchClient returns a channel that closes when the client hangs up, for a wait that blocks in the handler. A long poll ends at
// any close, or a client that died right after sending it would take messages until its timeout.
func (p *popCall) watchClient() <-chan struct{} {
	if p.req.Wait {
		return p.x.WatchClient()
	}
	return p.x.HangUp.Done()
}

// waitForDatabase backs off after a claim that could not use the database. During an outage it waits until the change feed
// works again.
func (p *popCall) waitForDatabase() park.Wake {
	p.waiter.Return(databaseBackoff)
	for {
		w := p.waiter.Rest(databaseBackoff, p.req.deadline, p.watchClient())
		if w != park.Deadline || !time.Now().Before(p.req.deadline) {
			return w
		}
		if !p.b.feed.Failing() && !p.b.dbHealth.Hung() {
			return park.Ready
		}
	}
}

// waitWhilePaused holds a long poll while pops are paused, and ends any other pop. park.Ready means: check again.
func (p *popCall) waitWhilePaused() park.Wake {
	if !p.req.Wait {
		return park.Deadline
	}
	p.waiter.Return(0) // give up any reserved partitions
	w := p.waiter.Rest(pauseRecheck, p.req.deadline, p.watchClient())
	if w == park.Deadline && time.Now().Before(p.req.deadline) {
		return park.Ready
	}
	return w
}

// waitForFullBatch keeps the reserved partitions and waits up to minPopWaitTime for enough messages to fill the batch.
func (p *popCall) waitForFullBatch(queue *store.Queue) park.Wake {
	if p.wait.batchDeadline.IsZero() {
		p.wait.batchDeadline = time.Now().Add(time.Duration(queue.Options.MinPopWaitTime) * time.Millisecond)
		if p.req.deadline.Before(p.wait.batchDeadline) {
			p.wait.batchDeadline = p.req.deadline
		}
	}
	begin := time.Now()
	w := p.waiter.Hold(p.req.maxMessages, p.req.maxCandidates, p.wait.batchDeadline, p.watchClient())
	p.b.metrics.fillWaited(time.Since(begin))
	return w
}

// detach tries to take the connection from the HTTP server. If it reports true, the handler must return without using the
// pop again, and the server then calls parkDetached.
func (p *popCall) detach() bool {
	p.x.Body = nil // a parked pop must not retain it
	if !p.detachBy(netconn.Detach) {
		return false
	}
	p.x.Ctx, p.x.Parked = nil, true
	return true
}

// detachBy is the part of detach that waitAfterResult shares.
func (p *popCall) detachBy(detach func(*fasthttp.RequestCtx, func(*netconn.Detached)) bool) bool {
	b := p.b
	// Count the pop first: an earlier drain is seen below, and a later one waits for the pop.
	b.detached.Add(1)
	if p.wait.cannotDetach || b.draining.Load() || !detach(p.x.Ctx, p.parkDetached) {
		b.detached.Add(-1)
		return false
	}
	p.x.HangUp.End() // parkDetached watches again
	return true
}

// parkDetached parks the pop after the server has released its connection.
func (p *popCall) parkDetached(conn *netconn.Detached) {
	p.wait.conn = conn
	client := &p.x.HangUp
	if !conn.WatchHangUp(client) {
		p.wait.cannotDetach = true
		p.resume(park.Ready)
		return
	}
	client.Notify(p)
	w, parked := p.waiter.Park(p.req.deadline, p.resume)
	if !parked {
		p.resume(w)
		return
	}
	if client.Gone() {
		p.waiter.Abandon() // the client hung up before the pop was parked
	}
}

// OnHangUp ends the wait of a detached pop.
func (p *popCall) OnHangUp() { p.waiter.Abandon() }

// resume hands the connection back to the server, which calls the handler in this goroutine. The handler calls runResumed.
func (p *popCall) resume(w park.Wake) {
	p.wait.wake = w
	conn := p.wait.conn
	p.wait.conn = nil
	if conn.Serve(p.b.server.Server, p) {
		return
	}
	// The server has refused and closed the connection, so do the handler's cleanup here.
	p.x.HangUp.End()
	p.close()
	p.x.Span.End()
	p.b.metrics.inFlight.Add(-1)
	p.b.detached.Add(-1)
}

// runResumed continues a pop that was detached.
func (p *popCall) runResumed() error {
	defer p.closeUnlessDetached()
	if p.wait.wake != park.Ready {
		return p.fallBackToAckResult(p.respondEmpty(p.wait.wake))
	}
	return p.fallBackToAckResult(p.run())
}

// awaitDetached waits during a drain until every detached pop has been resumed.
func (b *Broker) awaitDetached(ctx context.Context) error {
	for range wait.NowAndEvery(ctx, 5*time.Millisecond) {
		if b.detached.Load() == 0 {
			return nil
		}
	}
	return fmt.Errorf("broker: %d polls were still parked after %v", b.detached.Load(), b.cfg.DrainTimeout)
}
