package upstream

import (
	"bufio"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/queengate/queengate/internal/network/dnscache"
	"github.com/queengate/queengate/internal/network/multiplex"
	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/internal/poison"
)

// dialer sends requests over HTTP/1.1 keep-alive connections. Unlike fasthttp's client, it reports whether any byte was
// sent and can cancel a waiting request. Safe for concurrent use.
type dialer struct {
	connectTimeout time.Duration
	maxIdle        int
	inProcess      map[string]func() (net.Conn, error) // by address
}

// conn is a connection to a broker, used by one request at a time.
type conn struct {
	net.Conn
	pool      *connPool
	br        *bufio.Reader     // nil while the connection is parked
	raw       syscall.RawConn   // nil when the system offers none
	stream    *multiplex.Stream // nil unless it is multiplexed
	pipe      *netconn.Pipe     // nil unless the broker is in this process
	idleSince time.Time

	peek  func(fd uintptr) bool // c.peekSocket, bound once to avoid an allocation
	quiet bool                  // result of peekSocket

	// Guarded by pool.mu.

	call    *Call // nil if the current request cannot be canceled
	index   int   // in pool.busy, or -1
	aborted bool  // set by connPool.abortBusy
}

const (
	// idleTimeout must be shorter than the broker's keep-alive timeout.
	idleTimeout = 45 * time.Second
	// skipCheckWithin is the idle time below which a connection is reused without a system call to check it. A broker that
	// dies in this window could equally have died during the next request.
	skipCheckWithin = time.Millisecond
)

const readBufferSize = 4 << 10

// connPool holds idle and busy connections to one broker. Safe for concurrent use.
type connPool struct {
	max int // maximum idle connections

	// mu guards what follows, and parts of the connections.
	mu     sync.Mutex
	idle   []*conn // a stack: the most recently used is the least likely to be stale, and the rest can age
	busy   []*conn // in no order
	closed bool
}

// take hands an idle connection to a request; nil when there is none.
func (cp *connPool) take(call *Call) *conn {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	n := len(cp.idle)
	if n == 0 {
		return nil
	}
	c := cp.idle[n-1]
	cp.idle[n-1] = nil
	cp.idle = cp.idle[:n-1]
	cp.markBusyLocked(c, call)
	return c
}

// takeReusable is take, but closes the connections that have gone stale.
func (cp *connPool) takeReusable(call *Call, now time.Time) *conn {
	for {
		c := cp.take(call)
		if c == nil || c.reusable(now) {
			return c
		}
		_ = c.Close()
	}
}

// add registers a new connection as busy.
func (cp *connPool) add(c *conn, call *Call) {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	cp.markBusyLocked(c, call)
}

func (cp *connPool) markBusyLocked(c *conn, call *Call) {
	c.call, c.index = call, len(cp.busy)
	cp.busy = append(cp.busy, c)
}

// releaseLocked removes c from the busy list, if present.
func (cp *connPool) releaseLocked(c *conn) {
	if c.index < 0 {
		return
	}
	last := len(cp.busy) - 1
	moved := cp.busy[last]
	cp.busy[c.index], moved.index = moved, c.index
	cp.busy[last] = nil
	cp.busy = cp.busy[:last]
	c.call, c.index = nil, -1
}

// abortBusy closes all busy connections so that requests stop waiting for a dead broker.
func (cp *connPool) abortBusy() {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	for _, c := range cp.busy {
		if c.aborted {
			continue
		}
		c.aborted = true
		_ = c.Conn.Close() // whoever reads or writes it reports what happened
		if c.call != nil {
			c.call.notify()
		}
	}
}

// wasAborted reports whether abortBusy closed the connection.
func (c *conn) wasAborted() bool {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	return c.aborted
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.pool.mu.Lock()
	c.pool.releaseLocked(c)
	c.pool.mu.Unlock()
	return c.Conn.Close()
}

// put returns a reusable connection to the pool.
func (cp *connPool) put(c *conn, now time.Time) {
	c.idleSince = now
	cp.mu.Lock()
	cp.releaseLocked(c)
	var old *conn
	keep := !cp.closed && !c.aborted && len(cp.idle) < cp.max
	if keep {
		cp.idle = append(cp.idle, c)
		if first := cp.idle[0]; c.idleSince.Sub(first.idleSince) > idleTimeout {
			old = first
			cp.idle = append(cp.idle[:0], cp.idle[1:]...)
		}
	}
	cp.mu.Unlock()
	// Close errors on idle connections are harmless.
	if !keep {
		_ = c.Conn.Close()
	}
	if old != nil {
		_ = old.Conn.Close()
	}
}

// expire closes the connections that have been idle for too long. Without it they would stay open until traffic resumes.
func (cp *connPool) expire(now time.Time) {
	cp.mu.Lock()
	n := 0
	for n < len(cp.idle) && now.Sub(cp.idle[n].idleSince) > idleTimeout {
		n++
	}
	old := slices.Clone(cp.idle[:n])
	cp.idle = slices.Delete(cp.idle, 0, n)
	cp.mu.Unlock()
	for _, c := range old {
		_ = c.Conn.Close()
	}
}

func (cp *connPool) idleCount() int {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	return len(cp.idle)
}

// closeIdle closes all idle connections.
func (cp *connPool) closeIdle() {
	cp.mu.Lock()
	conns := cp.idle
	cp.idle = nil
	cp.mu.Unlock()
	for _, c := range conns {
		_ = c.Conn.Close()
	}
}

// closeAll closes idle connections now and busy ones when they are returned.
func (cp *connPool) closeAll() {
	cp.mu.Lock()
	cp.closed = true
	cp.mu.Unlock()
	cp.closeIdle()
}

// reusable reports whether an idle connection is unexpired, open and free of unexpected data.
func (c *conn) reusable(now time.Time) bool {
	idle := now.Sub(c.idleSince)
	if idle > idleTimeout || c.br.Buffered() > 0 {
		return false
	}
	if c.stream != nil {
		return c.stream.Reusable(now)
	}
	if c.pipe != nil {
		return c.pipe.Quiet()
	}
	if idle < skipCheckWithin || c.raw == nil {
		return true
	}
	return c.raw.Read(c.peek) == nil && c.quiet
}

// peekSocket checks, without blocking, that there is nothing to read.
func (c *conn) peekSocket(fd uintptr) bool {
	var b [1]byte
	_, _, err := syscall.Recvfrom(int(fd), b[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
	c.quiet = err == syscall.EAGAIN || err == syscall.EWOULDBLOCK
	return true
}

// conn returns an idle connection that is still good, or a new one.
func (d *dialer) conn(conns *connPool, address string, call *Call, now, deadline time.Time) (*conn, error) {
	if c := conns.takeReusable(call, now); c != nil {
		return c, nil
	}
	nc, err := d.dial(address, now.Add(min(d.connectTimeout, deadline.Sub(now))))
	if err != nil {
		return nil, err
	}
	nc = netconn.WithLazyDeadlines(nc)
	c := &conn{Conn: nc, pipe: netconn.PipeOf(nc), pool: conns, index: -1}
	c.peek = c.peekSocket
	c.acquireReader()
	if sc, ok := nc.(syscall.Conn); ok {
		if c.raw, err = sc.SyscallConn(); err != nil {
			_ = nc.Close()
			return nil, err
		}
	}
	conns.add(c, call)
	return c, nil
}

// backlogPause is the retry delay for a Unix socket with a full backlog. The kernel retries only for TCP.
const backlogPause = 2 * time.Millisecond

// dial connects to a broker.
func (d *dialer) dial(address string, deadline time.Time) (net.Conn, error) {
	if dial := d.inProcess[address]; dial != nil {
		return dial()
	}
	dialer := dnscache.Dialer{Deadline: deadline}
	if !isSocket(address) {
		return dialer.DialContext(context.Background(), "tcp", address)
	}
	for {
		c, err := dialer.DialContext(context.Background(), "unix", address)
		if !errors.Is(err, syscall.EAGAIN) || time.Until(deadline) < backlogPause {
			return c, err
		}
		time.Sleep(backlogPause)
	}
}

// readers pools read buffers, which parked connections give up.
var readers = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, readBufferSize) }}

// acquireReader gives the connection a reader if it has none.
func (c *conn) acquireReader() {
	if c.br == nil {
		c.br = readers.Get().(*bufio.Reader)
		c.br.Reset(c.Conn)
	}
}

// releaseReader returns the reader to the pool unless it holds unread data.
func (c *conn) releaseReader() {
	if br := c.br; br != nil && br.Buffered() == 0 {
		c.br = nil
		poison.Reader(br, nil)
		br.Reset(nil)
		readers.Put(br)
	}
}

// send writes head and body with one system call where it can.
func (c *conn) send(head, body []byte) (wrote bool, err error) {
	if len(body) == 0 {
		n, err := c.Conn.Write(head)
		return n > 0, err
	}
	n, err := netconn.WriteBuffers(c.Conn, &net.Buffers{head, body})
	return n > 0, err
}
