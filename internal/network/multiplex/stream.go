package multiplex

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/queengate/queengate/internal/poison"
)

// maxKeptBuffer is the largest read buffer that an idle stream keeps.
const maxKeptBuffer = 8 << 10

var errOverflow = errors.New("multiplex: too much unread data on a stream")

// Stream is a net.Conn within a Session. It has no write deadline of its own: a write waits only while the whole session
// is backed up, and that ends the session after writeTimeout.
type Stream struct {
	session *Session

	id  uint64 // 0 until the client's first write, so that ids rise on the wire; guarded by session.mu
	err error  // why it ended; set under both mutexes

	writeClosed bool // guarded by session.mu

	// mu guards the fields below, so that reading does not take the session's lock. It is taken after session.mu.
	mu       sync.Mutex
	unread   bytes.Buffer
	readable sync.Cond
	deadline time.Time
	timer    *time.Timer // wakes a Read at the deadline

	inputEnded bool   // nothing will be added to unread
	onHangUp   func() // see OnHangUp
}

// Reusable reports whether an idle stream is open, has nothing to read and belongs to a usable session.
func (st *Stream) Reusable(now time.Time) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return !st.inputEnded && st.unread.Len() == 0 && st.session.Usable(now)
}

// Read implements net.Conn.
func (st *Stream) Read(p []byte) (int, error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	for st.unread.Len() == 0 {
		if st.err != nil {
			return 0, st.err
		}
		if st.inputEnded {
			return 0, io.EOF
		}
		if !st.deadline.IsZero() && time.Until(st.deadline) <= 0 {
			return 0, os.ErrDeadlineExceeded
		}
		st.readable.Wait()
	}
	buffered := st.unread.Bytes()
	n, err := st.unread.Read(p)
	poison.Bytes(buffered[:n])
	if st.unread.Len() == 0 && st.unread.Cap() > maxKeptBuffer {
		st.unread = bytes.Buffer{}
	}
	return n, err
}

// Write implements net.Conn. As with a socket, success means that the data is queued; a count of 0 means that the peer gets
// none of it.
func (st *Stream) Write(p []byte) (n int, err error) {
	s := st.session
	s.mu.Lock()
	defer s.mu.Unlock()
	for data := range slices.Chunk(p, maxFrame) {
		for len(s.unsent) > maxUnsent && s.err == nil && st.err == nil {
			s.room.Wait()
		}
		if s.err != nil || st.err != nil || st.writeClosed {
			return n, io.ErrClosedPipe
		}
		if st.id == 0 {
			s.lastID++
			st.id, s.streams[s.lastID] = s.lastID, st
		}
		if s.accept == nil && s.awaiting.IsZero() {
			s.awaiting = time.Now()
			s.updateUsableLocked()
		}
		s.sendLocked(st.id, data)
		n += len(data)
	}
	return n, nil
}

// Close implements net.Conn. The peer can still read what was written.
func (st *Stream) Close() error {
	st.session.mu.Lock()
	defer st.session.mu.Unlock()
	st.resetLocked(net.ErrClosed)
	return nil
}

// CloseWrite makes the peer read io.EOF after what has been written. The stream can still be read.
func (st *Stream) CloseWrite() error {
	st.session.mu.Lock()
	defer st.session.mu.Unlock()
	if st.err == nil && st.id != 0 && !st.writeClosed {
		st.session.sendHeaderLocked(st.id, halfClose)
	}
	st.writeClosed = true
	return nil
}

// OnHangUp calls notify once, in a new goroutine, when the stream has ended or the peer has closed its sending side. It
// replaces an earlier notify.
func (st *Stream) OnHangUp(notify func()) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.onHangUp = notify
	st.reportHangUpLocked()
}

// endInput records that no more data will arrive.
func (st *Stream) endInput() {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.inputEnded = true
	st.readable.Broadcast()
	st.reportHangUpLocked()
}

func (st *Stream) reportHangUpLocked() {
	if st.inputEnded && st.onHangUp != nil {
		go st.onHangUp()
		st.onHangUp = nil
	}
}

// resetLocked drops unread data, ends the stream and tells the peer.
func (st *Stream) resetLocked(cause error) {
	if st.err == nil && st.id != 0 {
		st.session.sendLocked(st.id, nil)
	}
	st.endLocked(cause)
	st.mu.Lock()
	defer st.mu.Unlock()
	st.unread = bytes.Buffer{}
}

// deliver adds received data, and reports false if that is too much.
func (st *Stream) deliver(data []byte) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.unread.Len()+len(data) > maxUnread {
		return false
	}
	st.unread.Write(data)
	st.readable.Signal()
	return true
}

func (st *Stream) endLocked(cause error) {
	if st.err != nil {
		return
	}
	s := st.session
	st.mu.Lock()
	st.err = cause
	if st.timer != nil {
		st.timer.Stop()
	}
	st.mu.Unlock()
	delete(s.streams, st.id)
	s.open--
	st.endInput()
	s.room.Broadcast()
	s.pending.Signal()
}

// SetReadDeadline implements net.Conn.
func (st *Stream) SetReadDeadline(t time.Time) error {
	mu := &st.mu
	mu.Lock()
	defer mu.Unlock()
	st.deadline = t
	switch {
	case t.IsZero() || st.err != nil: // a timer that still fires does no harm
	case st.timer != nil:
		st.timer.Reset(time.Until(t))
	default:
		st.timer = time.AfterFunc(time.Until(t), func() {
			mu.Lock()
			defer mu.Unlock()
			st.readable.Broadcast()
		})
	}
	return nil
}

// SetDeadline is SetReadDeadline.
func (st *Stream) SetDeadline(t time.Time) error { return st.SetReadDeadline(t) }

// SetWriteDeadline does nothing; see Stream.
func (st *Stream) SetWriteDeadline(time.Time) error { return nil }

// LocalAddr implements net.Conn.
func (st *Stream) LocalAddr() net.Addr { return st.session.conn.LocalAddr() }

// RemoteAddr implements net.Conn.
func (st *Stream) RemoteAddr() net.Addr { return st.session.conn.RemoteAddr() }

// IsStream reports whether c is a Stream, looking through wrappers that have a NetConn method.
func IsStream(c net.Conn) bool {
	if wrapper, ok := c.(interface{ NetConn() net.Conn }); ok {
		return IsStream(wrapper.NetConn())
	}
	_, ok := c.(*Stream)
	return ok
}
