package netconn

import (
	"io"
	"net"
	"sync/atomic"
	"time"
)

// Listener wraps each accepted connection in a Conn.
type Listener struct{ net.Listener }

// Accept implements net.Listener.
func (l Listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return NewConn(c), nil
}

// Conn is a connection as fasthttp serves it. It validates chunk framing, and lets a handler watch for a hang-up (Watch),
// detach from the server (Detach) and close gracefully (Linger). Bytes that it reads ahead are returned by the next Read,
// so keep-alive and pipelining are not affected.
//
// Read, SetReadDeadline and Watch belong to the goroutine that serves the connection. Close, Linger and InterruptRead may
// be called from any goroutine.
type Conn struct {
	net.Conn
	input   Input
	framing framing
	watcher atomic.Pointer[Watcher] // of Watch, until its HangUp ends
	linger  atomic.Bool
	reading atomic.Bool // the server is blocked in Read
	closed  atomic.Bool
	handed  atomic.Bool // the socket now belongs to a Detached, or to the Conn that resumed it

	detaching bool // the handler has called Detach
	state     any  // passed to Detached.Serve, until Resumed takes it
}

// NewConn wraps c.
func NewConn(c net.Conn) *Conn { return &Conn{Conn: c, input: NewInput(c)} }

// From returns the Conn of a served connection, unwrapping TLS and other wrappers that have a NetConn method.
func From(c net.Conn) (*Conn, bool) { return unwrap[*Conn](c) }

// unwrap returns the first T among c and the connections below it, following NetConn methods.
func unwrap[T any](c net.Conn) (found T, ok bool) {
	for {
		if found, ok = c.(T); ok {
			return found, true
		}
		wrapper, ok := c.(interface{ NetConn() net.Conn })
		if !ok {
			return found, false
		}
		c = wrapper.NetConn()
	}
}

// NetConn returns the connection underneath.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn. It returns bytes that were read ahead first. Invalid chunk framing ends the input.
func (c *Conn) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if c.detaching {
		return 0, errDetached
	}
	if c.framing.err != nil {
		return 0, c.framing.err
	}
	c.reading.Store(true)
	n, err := c.input.Read(p)
	c.reading.Store(false)
	if valid := c.framing.scan(p[:n]); valid < n {
		return valid, c.framing.err
	}
	return n, err
}

// Write implements net.Conn. During DetachAfterResponse a failure closes the connection instead of being reported, because
// fasthttp would skip the hijack handler.
func (c *Conn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err != nil && c.detaching {
		_ = c.Conn.Close() // the next watcher reports it
		return len(p), nil
	}
	return n, err
}

// InterruptRead makes a blocked Read time out, so that a server can stop while a client is still sending. It has no effect
// while a handler runs. Call it again if the server may have set a new deadline meanwhile.
func (c *Conn) InterruptRead() {
	if c.reading.Load() {
		// This fails only on a closed connection, whose Read has ended anyway.
		_ = c.Conn.SetReadDeadline(aLongTimeAgo)
	}
}

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	return c.unlessDetaching(c.Conn.SetDeadline(t))
}

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	return c.unlessDetaching(c.Conn.SetWriteDeadline(t))
}

// unlessDetaching hides errors during Detach: fasthttp skips the hijack handler if it cannot clear the deadlines.
func (c *Conn) unlessDetaching(err error) error {
	if c.detaching {
		return nil
	}
	return err
}

// Limits of a lingering close. Beyond maxLingering, connections close at once, so that many refused uploads cannot occupy
// the server's workers.
const (
	lingerTime   = time.Second
	lingerBytes  = 1 << 20
	maxLingering = 256
)

var lingering atomic.Int32

// Linger makes Close give the client time to read the response: it shuts down the writing side, and discards input for up
// to one second or 1 MiB. Closing with unread input sends a TCP reset, which can destroy the response.
func (c *Conn) Linger() { c.linger.Store(true) }

// Close implements net.Conn. It may take a second after Linger, and does nothing after Detach.
func (c *Conn) Close() error {
	if c.handed.Load() {
		return nil
	}
	err := c.close()
	if w := c.watcher.Load(); w != nil {
		w.Fire()
	}
	return err
}

func (c *Conn) close() error {
	half, ok := c.Conn.(interface{ CloseWrite() error })
	if !c.closed.Swap(true) && c.linger.Load() && ok {
		defer lingering.Add(-1)
		if lingering.Add(1) <= maxLingering && half.CloseWrite() == nil && c.Conn.SetReadDeadline(time.Now().Add(lingerTime)) == nil {
			_, _ = io.CopyN(io.Discard, c.Conn, lingerBytes) // how the input ends does not matter any more
		}
	}
	return c.Conn.Close()
}
