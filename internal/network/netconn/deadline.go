package netconn

import (
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/valyala/fasthttp/fasthttputil"

	"github.com/queengate/queengate/internal/network/netconn/rawio"
)

// DeadlineListener applies WithLazyDeadlines to each accepted connection. TLS goes on top of it.
type DeadlineListener struct{ net.Listener }

// Accept implements net.Listener.
func (l DeadlineListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return WithLazyDeadlines(c), nil
}

// WithLazyDeadlines wraps c so that extending a deadline does not reset a runtime timer. The runtime is given only
// deadlines earlier than the one it has. When that one expires before the requested deadline, the timer is set again and
// the operation continues, so deadlines stay exact. Small reads and writes use package rawio.
//
// Set deadlines only through the result. It is as safe for concurrent use as c, and is a syscall.Conn if c is. Setting a
// deadline on a closed connection may succeed; the next Read or Write fails.
func WithLazyDeadlines(c net.Conn) net.Conn {
	if sc, ok := c.(syscall.Conn); ok {
		s := &socket{sc: sc}
		s.init(c)
		return s
	}
	d := &conn{}
	d.init(c)
	return d
}

// WriteBuffers is bufs.WriteTo(c), but keeps the single writev call when c comes from WithLazyDeadlines.
func WriteBuffers(c net.Conn, bufs *net.Buffers) (int64, error) {
	if d, ok := c.(interface {
		writeBuffers(bufs *net.Buffers) (int64, error)
	}); ok {
		return d.writeBuffers(bufs)
	}
	return bufs.WriteTo(c)
}

// BeforeNextWrite makes the next Write call f first, if c is or wraps a connection from WithLazyDeadlines.
func BeforeNextWrite(c net.Conn, f func()) {
	if d, ok := unwrap[interface{ beforeNextWrite(func()) }](c); ok {
		d.beforeNextWrite(f)
	}
}

type conn struct {
	net.Conn
	io            rawio.Conn
	reads, writes deadline
	beforeWrite   atomic.Pointer[func()]
}

func (c *conn) beforeNextWrite(f func()) { c.beforeWrite.Store(&f) }

func (c *conn) init(under net.Conn) {
	c.Conn, c.io = under, rawio.New(under)
	for _, s := range []*deadline{&c.reads, &c.writes} {
		s.asked, s.armed = never, never
	}
}

// deadline is the read or write deadline of a connection, as an offset from epoch.
type deadline struct {
	// mu is held while the runtime's timer is set, so that armed always matches it.
	mu    sync.Mutex
	asked time.Duration // the deadline, or never
	armed time.Duration // the runtime's deadline; never later than asked
}

// epoch is the origin of deadlines. An offset is smaller than a time.Time and uses the monotonic clock.
var epoch = time.Now()

const never = time.Duration(1<<63 - 1)

// set moves the deadline to t.
func (s *deadline) set(t time.Time, arm func(time.Time) error) error {
	at := never
	if !t.IsZero() {
		at = t.Sub(epoch)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked = at
	if s.armed <= at {
		return nil
	}
	return s.armLocked(arm)
}

// armLocked sets the runtime's timer to the requested deadline.
func (s *deadline) armLocked(arm func(time.Time) error) error {
	var t time.Time
	if s.asked != never {
		t = epoch.Add(s.asked)
	}
	err := arm(t)
	if err == nil {
		s.armed = s.asked
	}
	return err
}

// deadlinePassed reports whether a read or a write ended at its deadline. An engine's in-memory connections have their own error.
func deadlinePassed(err error) bool {
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, fasthttputil.ErrTimeout)
}

// extended reports whether err is a timeout of a deadline that has since been extended. If so, it sets the timer again and
// the caller retries.
func (s *deadline) extended(err error, arm func(time.Time) error) bool {
	if !deadlinePassed(err) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(epoch) >= s.asked {
		return false
	}
	err = s.armLocked(arm)
	return err == nil || errors.Is(err, net.ErrClosed) // the retry then reports the close, not a timeout
}

// SetDeadline implements net.Conn.
func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(t time.Time) error { return c.reads.set(t, c.Conn.SetReadDeadline) }

// SetWriteDeadline implements net.Conn.
func (c *conn) SetWriteDeadline(t time.Time) error { return c.writes.set(t, c.Conn.SetWriteDeadline) }

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	for {
		n, err := c.io.Read(p)
		if err == nil || n > 0 || !c.reads.extended(err, c.Conn.SetReadDeadline) {
			return n, err
		}
	}
}

// Write implements net.Conn.
func (c *conn) Write(p []byte) (n int, err error) {
	if f := c.beforeWrite.Load(); f != nil && c.beforeWrite.CompareAndSwap(f, nil) {
		(*f)()
	}
	for {
		m, err := c.io.Write(p[n:])
		if n += m; err == nil || !c.writes.extended(err, c.Conn.SetWriteDeadline) {
			return n, err
		}
	}
}

func (c *conn) writeBuffers(bufs *net.Buffers) (n int64, err error) {
	for {
		m, err := bufs.WriteTo(c.Conn)
		if n += m; err == nil || !c.writes.extended(err, c.Conn.SetWriteDeadline) {
			return n, err
		}
	}
}

// CloseWrite shuts the writing side, where the connection underneath can.
func (c *conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// NetConn returns the connection underneath.
func (c *conn) NetConn() net.Conn { return c.Conn }

// socket is a conn that has a descriptor.
type socket struct {
	conn
	sc syscall.Conn
}

// SyscallConn implements syscall.Conn.
func (s *socket) SyscallConn() (syscall.RawConn, error) {
	raw, err := s.sc.SyscallConn()
	if err != nil {
		return nil, err
	}
	return rawConn{raw, &s.conn}, nil
}

// rawConn is a descriptor whose waits end at the deadlines of its connection.
type rawConn struct {
	syscall.RawConn
	c *conn
}

// Read implements syscall.RawConn.
func (r rawConn) Read(f func(fd uintptr) (done bool)) error {
	for {
		if err := r.RawConn.Read(f); err == nil || !r.c.reads.extended(err, r.c.Conn.SetReadDeadline) {
			return err
		}
	}
}

// Write implements syscall.RawConn.
func (r rawConn) Write(f func(fd uintptr) (done bool)) error {
	for {
		if err := r.RawConn.Write(f); err == nil || !r.c.writes.extended(err, r.c.Conn.SetWriteDeadline) {
			return err
		}
	}
}
