package longpoll

import (
	"crypto/tls"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/proxy/internal/upstream"
)

// detachAfter is how long a poll waits in its handler. Consumers of a busy queue have their response by then, and
// detaching and resuming would cost more than the rest of their poll.
const detachAfter = 20 * time.Millisecond

// state is a state of a Poll; see the package comment.
type state uint8

const (
	waiting state = iota
	detached
	resumed
)

// Owner is the caller's state of a poll. The handler that continues a resumed poll gets it from netconn.Resumed.
type Owner interface {
	// Abandon is called instead of that handler if the server is full. The poll is canceled and its connection closed.
	Abandon()
}

// Poll is the state machine of a long poll. Set its exported fields before use; the Request must be registered.
type Poll struct {
	*Request
	Client *edge.Conn
	Owner  Owner
	Final  bool // its messages cannot be released, so the broker must learn of a hang-up at once

	// DetachAtOnce skips detachAfter for a poll that is expected to wait. That saves a wake-up, and a change of a
	// timer for which the runtime scans the timers of all parked polls. No part of the broker's response may be buffered yet.
	DetachAtOnce bool

	state        state
	stayAttached bool // it cannot be detached again
	watching     bool // see WatchClient
}

// WatchClient cancels the poll if its client hangs up while a handler has it. Calling it again does nothing.
func (p *Poll) WatchClient() {
	if !p.watching {
		p.watching = true
		p.Client.WatchHangUp(p.Request)
	}
}

// StopWatching ends WatchClient. The handler calls it before the connection serves another request.
func (p *Poll) StopWatching() {
	p.watching = false
	p.Client.HangUp.End()
}

// TryDetach gives the broker a moment to respond to sent, and otherwise detaches the poll until deadline at the latest.
//
// If it reports true, the handler must return without a response. The handler that continues the poll calls Resume, and
// TryDetach again. If it reports false, the handler waits for the broker's response itself.
//
// A poll stays attached on HTTP/1.0, on a connection that is about to close, on systems without socket watchers, and
// while the gateway drains.
func (p *Poll) TryDetach(ctx *fasthttp.RequestCtx, sent *upstream.Request, deadline time.Time) bool {
	waitIsOver := p.state == resumed && !p.stayAttached
	p.state = waiting
	if waitIsOver {
		return false
	}
	if !p.DetachAtOnce && p.respondsSoon(sent) {
		return false
	}
	// Count first: a drain that began earlier is seen below, and one that begins later waits for this poll.
	g := p.registry
	g.detached.Add(1)
	if p.stayAttached || g.draining.Err() != nil || !netconn.Detach(ctx, func(c *netconn.Detached) { p.arm(c, sent, deadline) }) {
		g.detached.Add(-1)
		p.WatchClient()
		return false
	}
	p.StopWatching()
	p.state = detached
	return true
}

// respondsSoon waits detachAfter for the broker. Watching the client would take a goroutine, so it checks for a hang-up afterwards
// instead, and the owner releases the lease.
func (p *Poll) respondsSoon(sent *upstream.Request) bool {
	if p.Final || runtime.GOOS != "linux" { // elsewhere, HungUp sees nothing
		p.WatchClient()
	}
	if !sent.ReadyWithin(detachAfter) {
		return false
	}
	if !p.watching && netconn.HungUp(p.Client) {
		p.Cancel(ErrClientGone)
	}
	return true
}

// Resume ends the detached state. The handler that continues the poll calls it, or else Owner.Abandon.
func (p *Poll) Resume() {
	p.state = resumed
	p.registry.detached.Add(-1)
}

// wakeUp holds the events that can end one detached period. Each period has its own, so that a late event cannot end
// the next.
type wakeUp struct {
	poll           *Poll
	conn           *netconn.Detached
	phase          atomic.Uint32
	fromClient     atomic.Bool // the client's watcher fired
	client, broker *netconn.Watcher
	timer          *time.Timer
}

// Phases of a wakeUp. Events may fire while others are still being set up; then arm continues the poll, not fire.
const (
	arming uint32 = iota
	armed
	fired
)

// arm sets up the events. It runs when the handler has returned and the server has released the connection.
func (p *Poll) arm(conn *netconn.Detached, sent *upstream.Request, deadline time.Time) {
	w := &wakeUp{poll: p, conn: conn}
	p.OnAbort(w.fire) // before the watchers, which report nothing for a connection that this process closes
	brokerConn := sent.Park()
	// A TLS client announces that it closes, so any input may be a hang-up.
	_, secure := p.Client.NetConn().(*tls.Conn)
	var clientOK, brokerOK bool
	if w.client, clientOK = conn.Watch(secure, w.fireFromClient); !clientOK {
		w.client = nil
	}
	if w.broker, brokerOK = netconn.WatchSocket(brokerConn, true, w.fire); !brokerOK {
		w.broker = nil
	}
	w.timer = time.AfterFunc(time.Until(deadline), w.fire)
	if p.stayAttached = !clientOK || !brokerOK; p.stayAttached {
		w.fire()
	}
	if !w.phase.CompareAndSwap(arming, armed) {
		w.reattach()
	}
}

func (w *wakeUp) fireFromClient() {
	w.fromClient.Store(true)
	w.fire()
}

// fire wakes the poll. Only the first call has an effect. It does not block.
func (w *wakeUp) fire() {
	if w.phase.Swap(fired) == armed {
		go w.reattach()
	}
}

// reattach continues the poll in a handler. The calling goroutine then serves the connection.
func (w *wakeUp) reattach() {
	p := w.poll
	p.OnAbort(nil)
	w.timer.Stop()
	for _, watcher := range []*netconn.Watcher{w.client, w.broker} {
		if watcher != nil {
			watcher.Stop()
		}
	}
	if w.fromClient.Load() {
		if netconn.HungUp(p.Client) {
			p.Cancel(ErrClientGone)
		} else {
			p.stayAttached = true // only a read can tell what it has sent
		}
	}
	if !w.conn.Serve(p.registry.cfg.Server, p.Owner) {
		p.Cancel(ErrClientGone)
		p.Owner.Abandon()
	}
}
