// Package rawio reads and writes sockets without telling the Go scheduler about the system calls.
//
// The net package's sockets never block, but it announces every call as one that might. That wakes the runtime's monitor
// thread, and a write that has to wake its receiver takes long enough for the processor to be handed to another thread.
package rawio

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
)

// maxSize is the largest buffer that goes this way. The garbage collector cannot interrupt a raw call.
const maxSize = 64 << 10

// Conn reads and writes a connection like its own methods do, deadlines included. Safe for concurrent use.
type Conn struct {
	conn net.Conn
	raw  syscall.RawConn // nil unless conn is a plain socket
}

// New accepts any connection. For one that is not a TCP or Unix socket, Conn calls the connection's methods.
func New(c net.Conn) Conn {
	var raw syscall.RawConn
	switch c.(type) {
	case *net.TCPConn, *net.UnixConn:
		raw, _ = c.(syscall.Conn).SyscallConn() // it fails on a closed connection, whose methods then say so
	}
	return Conn{c, raw}
}

// Read implements io.Reader.
func (c Conn) Read(p []byte) (int, error) {
	if c.raw == nil || len(p) == 0 || len(p) > maxSize {
		return c.conn.Read(p)
	}
	t := transfers.Get().(*transfer)
	t.buf = p
	n, err := t.finish(c.conn, "read", c.raw.Read(t.read))
	if n == 0 && err == nil {
		err = io.EOF
	}
	return n, err
}

// Write implements io.Writer.
func (c Conn) Write(p []byte) (int, error) {
	if c.raw == nil || len(p) == 0 || len(p) > maxSize {
		return c.conn.Write(p)
	}
	t := transfers.Get().(*transfer)
	t.buf = p
	return t.finish(c.conn, "write", c.raw.Write(t.write))
}

// transfer is one Read or Write. It is pooled with its callbacks, which would otherwise be allocated for every call.
type transfer struct {
	buf         []byte
	n           int
	err         error
	read, write func(fd uintptr) (done bool)
}

var transfers = sync.Pool{New: func() any {
	t := new(transfer)
	t.read = func(fd uintptr) bool { return t.step(Read(fd, t.buf)) }
	t.write = func(fd uintptr) bool {
		for t.n < len(t.buf) && t.err == nil {
			if !t.step(write(fd, t.buf[t.n:])) {
				return false
			}
		}
		return true
	}
	return t
}}

// step records the result of a system call. It returns false if the socket is not ready.
func (t *transfer) step(n int, err error) bool {
	if err == syscall.EAGAIN {
		return false
	}
	t.n, t.err = t.n+max(n, 0), err
	return true
}

// finish recycles t and returns its result, with errors wrapped as the net package does.
func (t *transfer) finish(c net.Conn, op string, waitErr error) (n int, err error) {
	n, err = t.n, waitErr
	if t.err != nil {
		err = &net.OpError{Op: op, Net: c.LocalAddr().Network(), Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: os.NewSyscallError(op, t.err)}
	} else if e, ok := err.(*net.OpError); ok {
		e.Op = op
	}
	t.buf, t.n, t.err = nil, 0, nil
	transfers.Put(t)
	return n, err
}
