package netconn

import (
	"io"
	"net"
	"time"
)

// HangUpWatch tells a waiting handler that its client has hung up.
type HangUpWatch struct {
	c       *Conn
	gone    chan struct{} // closed when the client has hung up
	watcher *Watcher      // nil when the watch reads ahead
	ahead   *readAhead    // nil when a Watcher is used
}

// Watch starts watching for a hang-up. Call Stop before the handler returns.
//
// It uses a Watcher where possible. Otherwise a goroutine reads ahead up to 4 KiB of pipelined input, and after that polls
// HungUp every HangUpInterval.
func (c *Conn) Watch() *HangUpWatch {
	w := &HangUpWatch{c: c, gone: make(chan struct{})}
	if c.pending != nil {
		close(w.gone)
		return w
	}
	if c.startWatcher(w) {
		return w
	}
	w.ahead = &readAhead{stopped: make(chan struct{}), done: make(chan struct{})}
	// Clear the request's read deadline. If the connection is closed, the read reports that.
	_ = c.Conn.SetReadDeadline(time.Time{})
	go w.read()
	return w
}

// startWatcher reports whether it could give w a Watcher.
func (c *Conn) startWatcher(w *HangUpWatch) bool {
	s, ok := WatchSocket(c.Conn, false, func() { close(w.gone) })
	if !ok {
		return false
	}
	w.watcher = s
	c.watch.Store(w)
	if c.closed.Load() {
		s.Fire() // Close may have run before the watch was stored
	}
	return true
}

// Gone is closed when the client hangs up.
func (w *HangUpWatch) Gone() <-chan struct{} { return w.gone }

// Stop ends the watch. Call it once.
func (w *HangUpWatch) Stop() {
	switch {
	case w.watcher != nil:
		w.c.watch.Store(nil)
		w.watcher.Stop()
	case w.ahead != nil:
		w.stopReading()
	}
}

// readAhead is the background read of a watch without a watcher.
type readAhead struct {
	stopped chan struct{} // closed by Stop
	done    chan struct{} // closed when the read has ended
}

// maxHeld bounds what a watch reads ahead. It must hold a TLS close alert, which comes before the hang-up itself.
const maxHeld = 4096

// aLongTimeAgo is a read deadline that ends a read at once.
var aLongTimeAgo = time.Unix(1, 0)

func (w *HangUpWatch) read() {
	defer close(w.ahead.done)
	c := w.c
	var b [64]byte
	for len(c.held) < maxHeld {
		n, err := c.Conn.Read(b[:])
		c.held = append(c.held, b[:n]...)
		if err == nil {
			continue
		}
		if ne, ok := err.(net.Error); ok && ne.Timeout() {
			return // Stop ended the read
		}
		c.pending = err
		close(w.gone)
		return
	}
	if AwaitHangUp(c.Conn, w.ahead.stopped) {
		c.pending = io.EOF
		close(w.gone)
	}
}

// stopReading ends the background read and waits for its end. The read deadline is cleared: the server sets its own
// before it reads on.
func (w *HangUpWatch) stopReading() {
	select {
	case <-w.ahead.done:
		return
	default:
	}
	close(w.ahead.stopped)
	// An error means the connection is closed, and then the read has ended too.
	_ = w.c.Conn.SetReadDeadline(aLongTimeAgo)
	<-w.ahead.done
	_ = w.c.Conn.SetReadDeadline(time.Time{})
}

// HangUpInterval is how often AwaitHangUp polls.
const HangUpInterval = 250 * time.Millisecond

// AwaitHangUp polls HungUp until the peer hangs up, and returns true, or until stopped is closed. It is for callers that
// cannot read any further ahead.
func AwaitHangUp(c net.Conn, stopped <-chan struct{}) bool {
	tick := time.NewTicker(HangUpInterval)
	defer tick.Stop()
	for !HungUp(c) {
		select {
		case <-stopped:
			return false
		case <-tick.C:
		}
	}
	return true
}
