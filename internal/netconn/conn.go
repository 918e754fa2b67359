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
	return &Conn{Conn: c, first: NewFirstRead(c)}, nil
}

// Conn is a connection as fasthttp serves it. It validates chunk framing, and lets a handler watch for a hang-up (Watch),
// detach from the server (Detach) and close gracefully (Linger). Bytes that it reads ahead are returned by the next Read,
// so keep-alive and pipelining are not affected.
//
// Read, SetReadDeadline and Watch belong to the goroutine that serves the connection. Close, Linger and InterruptRead may
// be called from any goroutine.
type Conn struct {
	net.Conn
	first   *FirstRead
	framing framing
	held    []byte                      // bytes read ahead by a watch or by first
	pending error                       // the error that ended the read-ahead, for the next Read
	watch   atomic.Pointer[HangUpWatch] // the active watch, if it uses a Watcher
	linger  atomic.Bool
	reading atomic.Bool // the server is blocked in Read
	closed  atomic.Bool
	handed  atomic.Bool // the socket now belongs to a Detached, or to the Conn that resumed it

	detaching bool // the handler has called Detach
	state     any  // passed to Detached.Serve, until Resumed takes it
}

// From returns the Conn of a served connection, unwrapping TLS and other wrappers that have a NetConn method.
func From(c net.Conn) (*Conn, bool) {
	for c != nil {
		switch w := c.(type) {
		case *Conn:
			return w, true
		case interface{ NetConn() net.Conn }:
			c = w.NetConn()
		default:
			return nil, false
		}
	}
	return nil, false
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
	n, err := c.read(p)
	if valid := c.framing.scan(p[:n]); valid < n {
		return valid, c.framing.err
	}
	return n, err
}

func (c *Conn) read(p []byte) (int, error) {
	if len(c.held) > 0 {
		return c.takeHeld(p), nil
	}
	if err := c.pending; err != nil {
		c.pending = nil
		return 0, err
	}
	c.reading.Store(true)
	defer c.reading.Store(false)
	if len(p) > 1 || !c.first.Supported() {
		return c.Conn.Read(p)
	}
	// A one-byte read means that the server is waiting for a request.
	var err error
	if c.held, err = c.first.Wait(); err != nil {
		return 0, err
	}
	return c.takeHeld(p), nil
}

// InterruptRead makes a blocked Read time out, so that a server can stop while a client is still sending. It has no effect
// while a handler runs. Call it again if the server may have set a new deadline meanwhile.
func (c *Conn) InterruptRead() {
	if c.reading.Load() {
		// This fails only on a closed connection, whose Read has ended anyway.
		_ = c.Conn.SetReadDeadline(time.Unix(1, 0))
	}
}

func (c *Conn) takeHeld(p []byte) int {
	n := copy(p, c.held)
	if c.held = c.held[n:]; len(c.held) == 0 {
		c.held = nil
		c.first.Done()
	}
	return n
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
	if w := c.watch.Load(); w != nil {
		w.watcher.Fire()
	}
	return err
}

func (c *Conn) close() error {
	if c.closed.Swap(true) || !c.linger.Load() {
		return c.Conn.Close()
	}
	half, ok := c.Conn.(interface{ CloseWrite() error })
	if !ok || lingering.Add(1) > maxLingering {
		if ok {
			lingering.Add(-1)
		}
		return c.Conn.Close()
	}
	defer lingering.Add(-1)
	if half.CloseWrite() == nil && c.Conn.SetReadDeadline(time.Now().Add(lingerTime)) == nil {
		// How the input ends does not matter any more.
		_, _ = io.CopyN(io.Discard, c.Conn, lingerBytes)
	}
	return c.Conn.Close()
}
