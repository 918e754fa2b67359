package netconn

import (
	"io"
	"net"
	"slices"
	"syscall"
	"time"
)

// Input is the read side of a connection, with the bytes that were read ahead of the server. It belongs to the goroutine
// that serves the connection.
type Input struct {
	conn  net.Conn
	first *firstRead
	held  []byte // read ahead by Watch or by first
	err   error  // ended the read-ahead; returned after held
}

// NewInput returns the Input of c.
func NewInput(c net.Conn) Input { return Input{conn: c, first: newFirstRead(c)} }

// Read returns what was read ahead, and otherwise reads from the connection.
func (in *Input) Read(p []byte) (n int, err error) {
	switch {
	case len(in.held) > 0 || len(p) == 0:
	case in.err != nil:
		return 0, in.err
	case len(p) > 1 || !in.first.supported():
		return in.conn.Read(p)
	default: // a one-byte read means that the server is waiting for a request
		if in.held, err = in.first.wait(); err != nil {
			return 0, err
		}
	}
	n = copy(p, in.held)
	if in.held = in.held[n:]; len(in.held) == 0 {
		in.held = nil
		in.first.done()
	}
	return n, nil
}

// Unread returns how many bytes have arrived and wait to be read. Only on Linux does that include those in the socket.
func (in *Input) Unread() int {
	sc, ok := unwrap[syscall.Conn](in.conn)
	if !ok {
		return len(in.held)
	}
	return len(in.held) + socketUnread(sc)
}

// aLongTimeAgo is a read deadline that ends a read at once.
var aLongTimeAgo = time.Unix(1, 0)

// readUntilHangUp calls gone if the client hangs up before stop is called. A goroutine reads ahead up to limit bytes of
// pipelined input, and after that polls HungUp.
func (in *Input) readUntilHangUp(limit int, gone func()) (stop func()) {
	if in.err != nil {
		gone()
		return func() {}
	}
	// Setting a deadline fails only on a closed connection, which the read reports.
	_ = in.conn.SetReadDeadline(time.Time{})
	stopped, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		err := in.readAhead(limit)
		if err == nil && awaitHangUp(in.conn, stopped) {
			err = io.EOF
		}
		if err != nil && !deadlinePassed(err) { // only stop sets a deadline
			in.err = err
			gone()
		}
	}()
	return func() {
		close(stopped)
		_ = in.conn.SetReadDeadline(aLongTimeAgo)
		<-done
		_ = in.conn.SetReadDeadline(time.Time{})
	}
}

// readAhead returns nil when it holds limit bytes.
func (in *Input) readAhead(limit int) error {
	for len(in.held) < limit {
		in.held = slices.Grow(in.held, 1) // most waiting clients send nothing, so it starts small
		n, err := in.conn.Read(in.held[len(in.held):min(cap(in.held), limit)])
		if in.held = in.held[:len(in.held)+n]; err != nil {
			return err
		}
	}
	return nil
}

// hangUpInterval is how often awaitHangUp polls.
const hangUpInterval = 250 * time.Millisecond

// awaitHangUp polls HungUp until the peer hangs up, and returns true, or until stopped is closed.
func awaitHangUp(c net.Conn, stopped <-chan struct{}) bool {
	for !HungUp(c) {
		select {
		case <-stopped:
			return false
		case <-time.After(hangUpInterval):
		}
	}
	return true
}
