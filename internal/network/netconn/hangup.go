package netconn

import (
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/queengate/queengate/wire"
)

// HangUp tells everything that a request waits for when its client has gone. See docs/design/fairness.md.
//
// Begin and End enclose a request. Its connection is watched only once it has taken WatchAfter, so a quick request costs no
// system call and no allocation. A request that waits for messages is watched at once, by Conn.Watch, Detached.WatchHangUp or
// Input.Watch. The zero value is ready for use, and may serve one request after another. Safe for concurrent use.
type HangUp struct {
	// watchMu guards the start and the end of a watch. It is taken before the mutexes of youngRequests and of a Watcher.
	watchMu      sync.Mutex
	conn         net.Conn // nil unless the request is waiting for its watch
	mayHalfClose bool
	stopWatching func() // nil unless the connection is watched

	// Guarded by youngRequests.mu. due is written under watchMu too.
	due        time.Duration // since epoch
	prev, next *HangUp

	gone atomic.Bool

	mu      sync.Mutex // guards all below; held while the handler runs
	done    chan struct{}
	handler HangUpHandler
}

// WatchAfter is the age from which a request's connection is watched.
const WatchAfter = 50 * time.Millisecond

// ErrWithdrawn ends a request whose client hung up before anything of it was stored. A client that has closed only its sending side
// still receives it.
var ErrWithdrawn = &wire.Error{
	Code: wire.BrokerOverloaded, RetryAfter: time.Second, Outcome: wire.OutcomeNone,
	Detail: "the client closed its connection, so the waiting request was dropped; a push may have created empty queues or partitions",
}

// A HangUpHandler ends a wait that cannot select on HangUp.Done.
type HangUpHandler interface {
	// OnHangUp runs in any goroutine. It must not block, and may call only Gone on the HangUp.
	OnHangUp()
}

// Begin starts a request that has been read from c. The previous one must have ended.
//
// A client that closes only its sending side looks like one that has gone, but it does so right after its request. With
// mayHalfClose, a close within WatchAfter is therefore no hang-up, and neither is one that follows a pipelined request.
func (h *HangUp) Begin(c net.Conn, mayHalfClose bool) {
	if h.Gone() {
		h.mu.Lock()
		h.done = nil
		h.gone.Store(false)
		h.mu.Unlock()
	}
	h.watchMu.Lock()
	defer h.watchMu.Unlock()
	h.conn, h.mayHalfClose = c, mayHalfClose
	youngRequests.add(h)
}

// End stops watching and removes the handler. Gone keeps its result. Further calls do nothing.
func (h *HangUp) End() {
	h.watchMu.Lock()
	h.stopLocked()
	h.watchMu.Unlock()
	h.Notify(nil)
}

func (h *HangUp) stopLocked() {
	if h.conn != nil {
		h.conn = nil
		youngRequests.remove(h)
	}
	if h.stopWatching != nil {
		h.stopWatching()
		h.stopWatching = nil
	}
}

// Gone reports whether the client has hung up. It is false for a nil HangUp.
func (h *HangUp) Gone() bool { return h != nil && h.gone.Load() }

// Done returns a channel that is closed when the client hangs up.
func (h *HangUp) Done() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.done == nil {
		h.done = make(chan struct{})
		if h.Gone() {
			close(h.done)
		}
	}
	return h.done
}

// Notify replaces the handler, which runs at once if the client has hung up already. nil removes it. The previous handler does
// not run after Notify has returned.
func (h *HangUp) Notify(handler HangUpHandler) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.handler = handler
	if handler != nil && h.Gone() {
		handler.OnHangUp()
	}
}

func (h *HangUp) fire() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.gone.Swap(true) {
		return
	}
	if h.done != nil {
		close(h.done)
	}
	if h.handler != nil {
		h.handler.OnHangUp()
	}
}

// watchIfDue starts the watch of a request that has taken WatchAfter.
func (h *HangUp) watchIfDue(now time.Duration) {
	h.watchMu.Lock()
	defer h.watchMu.Unlock()
	c := h.conn
	if c == nil || now < h.due { // the request has ended meanwhile
		return
	}
	h.conn = nil
	if h.mayHalfClose && HungUp(c) {
		return
	}
	onClose := h.fire
	if h.mayHalfClose {
		onClose = func() {
			if !hasPipelinedRequest(c) {
				h.fire()
			}
		}
	}
	if w, ok := WatchSocket(c, false, onClose); ok {
		h.stopWatching = w.Stop
	}
}

// maxCloseAlert is the size of the largest TLS close alert, which is unread when a close is noticed.
const maxCloseAlert = 69

// hasPipelinedRequest reports whether a further request waits in the socket of c.
func hasPipelinedRequest(c net.Conn) bool {
	sc, ok := unwrap[syscall.Conn](c)
	return ok && socketUnread(sc) > maxCloseAlert
}

// watchNow calls start, unless any close is reported already. start returns what ends the watch, or nil if it has failed.
func (h *HangUp) watchNow(start func() (stop func())) bool {
	h.watchMu.Lock()
	defer h.watchMu.Unlock()
	if h.stopWatching == nil || h.mayHalfClose {
		h.stopLocked()
		h.mayHalfClose = false
		h.stopWatching = start()
	}
	return h.stopWatching != nil
}

// maxHeld bounds what Conn.Watch reads ahead. It must hold a TLS close alert, which comes before the hang-up itself.
const maxHeld = 4096

// Watch makes h report any close from now on, also a half-close. It uses a Watcher where possible, and otherwise reads ahead.
// Call h.End before the handler returns.
func (c *Conn) Watch(h *HangUp) {
	h.watchNow(func() func() {
		if c.input.err != nil {
			return c.input.readUntilHangUp(maxHeld, h.fire)
		}
		w, ok := WatchSocket(c.Conn, false, h.fire)
		if !ok {
			return c.input.readUntilHangUp(maxHeld, h.fire)
		}
		if c.watcher.Store(w); c.closed.Load() {
			w.Fire() // Close may have run before the watcher was stored
		}
		return func() { c.watcher.Swap(nil).Stop() }
	})
}

// WatchHangUp is Conn.Watch for a detached connection, and reports whether that is possible. The watch outlasts Serve.
func (d *Detached) WatchHangUp(h *HangUp) bool {
	return h.watchNow(func() func() {
		if w, ok := d.Watch(false, h.fire); ok {
			return w.Stop
		}
		return nil
	})
}

// Watch is Conn.Watch, but always reads ahead, up to limit bytes, so that it also sees a TLS close alert. Call h.End before the
// next Read; that clears the read deadline.
func (in *Input) Watch(h *HangUp, limit int) {
	h.watchMu.Lock()
	defer h.watchMu.Unlock()
	h.stopLocked()
	h.stopWatching = in.readUntilHangUp(limit, h.fire)
}
