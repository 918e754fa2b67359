package edge

import (
	"bytes"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/internal/network/netconn"
)

// errRefused ends the read of a body whose request is already refused.
var errRefused = errors.New("the request is refused")

// continueResponse is what fasthttp sends before it reads a body announced with Expect. The gateway marks every body as
// expected, so that it can check the headers first, and drops this response for clients that did not ask for it.
var continueResponse = []byte("HTTP/1.1 100 Continue\r\n\r\n")

// discardWait is how long a refusal waits for a small body. Clients send headers and body in separate packets, and a
// connection can be reused only if the body has been read. It allows for a busy machine, where a handshake hurts most.
const discardWait = 500 * time.Millisecond

// Bounds of a lingering close: long enough for a client that sends its whole body before it reads the response.
const (
	lingerTime  = 5 * time.Second
	lingerQuiet = time.Second // without input
	lingerBytes = 64 << 20
)

// Conn is a client connection. It wraps TLS, so that it sees a TLS client's close notification, and adds what fasthttp
// lacks: hang-up detection, refusals that do not wait for the body, a lingering close, and a write deadline that
// progress renews.
//
// Any goroutine may call Close. The other methods are for the goroutine that serves the connection.
type Conn struct {
	net.Conn
	Client Client         // the peer, or the client that its PROXY protocol header names
	HangUp netconn.HangUp // of the current request

	acceptor *Acceptor
	counter  atomic.Pointer[atomic.Int64] // see CountIn

	input        netconn.Input
	discardUntil time.Time // see BeginDiscard
	dropContinue bool      // see DropContinue
	lingers      atomic.Bool
	closed       atomic.Bool
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	if c.discardUntil.IsZero() {
		return c.input.Read(p)
	}
	if err := c.Conn.SetReadDeadline(c.discardUntil); err != nil {
		return 0, err
	}
	n, err := c.input.Read(p)
	if err != nil {
		c.lingers.Store(true)
		err = errRefused
	}
	return n, err
}

// Unread returns how many bytes have arrived and wait to be read.
func (c *Conn) Unread() int { return c.input.Unread() }

// Write implements net.Conn. Each write renews the deadline, so a slow client is served for as long as it reads.
func (c *Conn) Write(p []byte) (int, error) {
	if c.dropContinue {
		c.dropContinue = false
		// fasthttp writes this response by itself: with ReduceMemoryUsage its buffer holds no earlier output.
		if bytes.Equal(p, continueResponse) {
			return len(p), nil
		}
	}
	if err := c.Conn.SetWriteDeadline(time.Now().Add(c.acceptor.cfg.WriteTime)); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

// NetConn returns the connection underneath.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// Close implements net.Conn. After LingerOnClose it first discards the client's remaining input: closing with unread input
// sends a TCP reset, which can destroy the response.
func (c *Conn) Close() error {
	if c.closed.Swap(true) {
		return net.ErrClosed
	}
	c.acceptor.limits.release(c)
	if n := c.counter.Load(); n != nil {
		n.Add(-1)
	}
	if c.lingers.Load() {
		c.linger()
	}
	return c.Conn.Close()
}

func (c *Conn) linger() {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() != nil {
		return
	}
	end := time.Now().Add(lingerTime)
	buf := make([]byte, 16<<10)
	for left := lingerBytes; left > 0; {
		now := time.Now()
		if !now.Before(end) || c.Conn.SetReadDeadline(now.Add(min(lingerQuiet, end.Sub(now)))) != nil {
			return
		}
		n, err := c.Conn.Read(buf)
		if err != nil {
			return // how the input ends does not matter any more
		}
		left -= n
	}
}

// WatchHangUp makes HangUp report any close from now on and call gone, for a request that waits for messages or is refused. Call
// HangUp.End before the next Read. Pipelined input is buffered up to MaxHeadBytes; beyond that, only the socket is watched.
func (c *Conn) WatchHangUp(gone netconn.HangUpHandler) {
	c.HangUp.Notify(gone)
	c.input.Watch(&c.HangUp, c.acceptor.cfg.MaxHeadBytes)
}

// LingerOnClose makes Close wait for the client to read its response.
func (c *Conn) LingerOnClose() { c.lingers.Store(true) }

// CountIn increments counter until the connection closes, and returns its new value. Call it at most once.
func (c *Conn) CountIn(counter *atomic.Int64) int64 {
	c.counter.Store(counter)
	return counter.Add(1)
}

// DropContinue says whether to discard the next write if it is a "100 Continue" response.
func (c *Conn) DropContinue(drop bool) { c.dropContinue = drop }

// BeginDiscard gives the body of a refused request a moment to arrive. After that moment, reads fail until EndDiscard.
func (c *Conn) BeginDiscard() { c.discardUntil = time.Now().Add(discardWait) }

// EndDiscard restores normal reads after BeginDiscard.
func (c *Conn) EndDiscard() { c.discardUntil = time.Time{} }
