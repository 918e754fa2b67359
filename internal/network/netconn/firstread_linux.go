package netconn

import (
	"io"
	"net"
	"sync"
	"syscall"

	"github.com/queengate/queengate/internal/network/netconn/rawio"
	"github.com/queengate/queengate/internal/poison"
)

// firstRead reads the start of a request in one system call. To keep no buffer on an idle connection, fasthttp waits for
// one byte and then reads the rest: two system calls for one packet. firstRead also waits without a buffer, takes one from
// a pool when data arrives, and reads all of it.
//
// It belongs to the goroutine that reads the connection. A nil firstRead is not supported.
type firstRead struct {
	raw  syscall.RawConn
	buf  *firstBuffer // holds the bytes that wait returned
	n    int
	err  error
	look func(fd uintptr) bool // f.take, bound once
}

type firstBuffer [4 << 10]byte

var firstBuffers = sync.Pool{New: func() any { return new(firstBuffer) }}

// newFirstRead returns a firstRead for c. It is supported if c is a socket.
func newFirstRead(c net.Conn) *firstRead {
	f := &firstRead{}
	if sc, ok := c.(syscall.Conn); ok {
		f.raw, _ = sc.SyscallConn() // it fails on a closed connection, whose reads then say so
		f.look = f.take
	}
	return f
}

// supported reports whether wait can be called.
func (f *firstRead) supported() bool { return f != nil && f.raw != nil }

// wait blocks until data arrives and returns up to 4 KiB. The bytes are valid until done.
func (f *firstRead) wait() ([]byte, error) {
	f.n, f.err = 0, nil
	if err := f.raw.Read(f.look); err != nil {
		return nil, err // a deadline, or closed
	}
	switch {
	case f.err != nil:
		f.done()
		return nil, f.err
	case f.n == 0:
		f.done()
		return nil, io.EOF
	}
	return f.buf[:f.n], nil
}

// take reads the available bytes. If there are none it returns false, and the runtime calls it again when there are.
func (f *firstRead) take(fd uintptr) bool {
	if f.buf == nil {
		f.buf = firstBuffers.Get().(*firstBuffer)
	}
	f.n, f.err = rawio.Read(fd, f.buf[:])
	if f.err != syscall.EAGAIN {
		return true
	}
	f.done() // hold no buffer while waiting
	return false
}

// done releases the bytes that wait returned.
func (f *firstRead) done() {
	if f != nil && f.buf != nil {
		poison.Bytes(f.buf[:])
		firstBuffers.Put(f.buf)
		f.buf = nil
	}
}
