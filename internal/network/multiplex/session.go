// Package multiplex carries many connections, called streams, over one socket. Streams that write at about the same time
// share a system call, which costs more than everything else a gateway does with a small request.
//
// There is no flow control, so streams are for exchanges of small messages: a stream with more than maxUnread bytes waiting
// is reset. See docs/design/gateway.md.
package multiplex

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/internal/poison"
)

// Protocol names this format in the HTTP Upgrade header.
const Protocol = "queengate-multiplex/2"

// A frame is a stream id (8 bytes), a length (4 bytes), both big-endian, and that much data. The client opens a stream by
// using an id above all earlier ones. An empty frame closes its stream; with the id goAway it asks for no more streams.
// A frame with the length halfClose has no data either, and says that its sender writes no more but still reads.
const (
	headerSize = 12
	goAway     = 0
	halfClose  = math.MaxUint32
)

const (
	maxStreams = 1024      // per session
	maxFrame   = 32 << 10  // data bytes
	maxUnread  = 512 << 10 // per stream
	maxUnsent  = 1 << 20   // per session; beyond it writes wait

	writeTimeout = 30 * time.Second
	// The client gives up an idle session well before the server does, so that it never closes under a request.
	clientIdleTimeout = 45 * time.Second
	idleTimeout       = 2 * time.Minute
	// stallTimeout of silence after a write makes a session unusable: the network may have dropped this one connection.
	stallTimeout = time.Second
	// lingerTime is how long a finished server waits for the client to close. Closing first could reset unread responses.
	lingerTime = time.Second
)

// ErrProtocol reports a peer that broke the format or its limits.
var ErrProtocol = errors.New("multiplex: protocol error")

// Session is one end of a shared connection. Safe for concurrent use.
type Session struct {
	conn   net.Conn
	accept func(*Stream) // nil at the client

	started     time.Time
	usableUntil atomic.Int64 // nanoseconds since started; see Usable

	mu       sync.Mutex // guards all below
	pending  sync.Cond  // the writer has work
	room     sync.Cond  // unsent has shrunk
	unsent   []byte
	streams  map[uint64]*Stream
	open     int // streams, including those without an id yet
	lastID   uint64
	retired  bool // it ends with its last stream
	err      error
	received time.Time // when data last arrived
	awaiting time.Time // of the first write since then; zero without one
}

// NewClient returns the end that opens streams. Run must be called.
func NewClient(conn net.Conn) *Session { return newSession(conn, nil) }

func newSession(conn net.Conn, accept func(*Stream)) *Session {
	s := &Session{conn: conn, accept: accept, streams: map[uint64]*Stream{}, started: time.Now()}
	s.received = s.started
	s.updateUsableLocked()
	s.pending.L, s.room.L = &s.mu, &s.mu
	return s
}

// Run moves data until the session is closed, fails, or has been retired and has no streams. It closes the connection and
// returns why the session ended.
func (s *Session) Run() error {
	var writer sync.WaitGroup
	writer.Go(s.writeLoop)
	err := s.readLoop()
	s.Close()
	writer.Wait()
	return err
}

// Open returns a new stream, or nil if the session is full or not usable.
func (s *Session) Open(now time.Time) *Stream {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == maxStreams || !s.Usable(now) {
		return nil
	}
	return s.newStreamLocked()
}

// Usable reports whether new requests should go through the session. If not, replace it.
func (s *Session) Usable(now time.Time) bool { return int64(now.Sub(s.started)) < s.usableUntil.Load() }

// updateUsableLocked must follow each change of the fields that it reads.
func (s *Session) updateUsableLocked() {
	until := s.received.Sub(s.started) + clientIdleTimeout
	switch {
	case s.err != nil || s.retired:
		until = math.MinInt64
	case !s.awaiting.IsZero():
		until = min(until, s.awaiting.Sub(s.started)+stallTimeout)
	}
	s.usableUntil.Store(int64(until))
}

// Retire lets the open streams finish and then ends the session. A server also tells its client.
func (s *Session) Retire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.retired && s.accept != nil {
		s.sendLocked(goAway, nil)
	}
	s.retired = true
	s.updateUsableLocked()
	s.pending.Signal()
}

// Close ends the session at once. Its streams can still read what has arrived, and then get io.EOF.
func (s *Session) Close() {
	s.mu.Lock()
	s.err = io.EOF
	s.updateUsableLocked()
	for _, st := range s.streams {
		st.endLocked(io.EOF)
	}
	s.pending.Signal()
	s.room.Broadcast()
	s.mu.Unlock()
	_ = s.conn.Close() // it may be closed already
}

func (s *Session) newStreamLocked() *Stream {
	st := &Stream{session: s}
	st.readable.L = &st.mu
	s.open++
	return st
}

func (s *Session) sendLocked(id uint64, data []byte) {
	s.sendHeaderLocked(id, uint32(len(data)))
	s.unsent = append(s.unsent, data...)
}

func (s *Session) sendHeaderLocked(id uint64, size uint32) {
	s.unsent = binary.BigEndian.AppendUint64(s.unsent, id)
	s.unsent = binary.BigEndian.AppendUint32(s.unsent, size)
	s.pending.Signal()
}

func (s *Session) writeLoop() {
	var batch []byte
	for s.awaitOutput() {
		runtime.Gosched() // goroutines that are ready to run add their frames first
		now := time.Now()
		s.mu.Lock()
		batch, s.unsent = s.unsent, batch[:0]
		s.room.Broadcast()
		s.mu.Unlock()
		_ = s.conn.SetWriteDeadline(now.Add(writeTimeout)) // fails only on a closed connection, as the write will
		if _, err := s.conn.Write(batch); err != nil {
			break
		}
		poison.Bytes(batch)
	}
	if s.accept == nil {
		s.Close()
		return
	}
	time.AfterFunc(lingerTime, s.Close)
}

// awaitOutput waits for something to write. It returns false when there will be nothing more.
func (s *Session) awaitOutput() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.unsent) == 0 && s.err == nil && !(s.retired && s.open == 0) {
		s.pending.Wait()
	}
	return len(s.unsent) > 0 && s.err == nil
}

func (s *Session) readLoop() error {
	in := bufio.NewReaderSize(s.conn, 2*maxFrame)
	now := time.Now()
	for {
		waits := in.Buffered() < headerSize
		if waits {
			_ = s.conn.SetReadDeadline(now.Add(idleTimeout)) // fails only on a closed connection, as the read will
		}
		header, err := in.Peek(headerSize)
		if err != nil {
			return err
		}
		if waits {
			now = time.Now()
		}
		id, size := binary.BigEndian.Uint64(header), binary.BigEndian.Uint32(header[8:])
		if size == halfClose {
			s.receiveHalfClose(id)
			_, _ = in.Discard(headerSize) // it is buffered
			continue
		}
		if size > maxFrame {
			return fmt.Errorf("%w: frame of %d bytes", ErrProtocol, size)
		}
		frame, err := in.Peek(headerSize + int(size))
		if err != nil {
			return err
		}
		opened, err := s.receive(id, frame[headerSize:], now)
		if err != nil {
			return err
		}
		if opened != nil {
			s.accept(opened)
		}
		poison.Bytes(frame)
		_, _ = in.Discard(len(frame)) // it is buffered
	}
}

func (s *Session) receiveHalfClose(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st := s.streams[id]; st != nil {
		st.endInput()
	}
}

// receive applies a frame and returns the stream that it opened, if any.
func (s *Session) receive(id uint64, data []byte, now time.Time) (opened *Stream, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.received, s.awaiting, s.retired = now, time.Time{}, s.retired || id == goAway
	s.updateUsableLocked()
	st := s.streams[id]
	switch {
	case s.err != nil:
		return nil, s.err
	case id == goAway:
		s.pending.Signal()
		return nil, nil
	case st == nil && id <= s.lastID: // closed at this end meanwhile
		return nil, nil
	case st == nil && (s.accept == nil || s.open == maxStreams || len(s.unsent) > 2*maxUnsent):
		return nil, fmt.Errorf("%w: cannot open stream %d", ErrProtocol, id)
	case st == nil:
		st = s.newStreamLocked()
		st.id, s.lastID, s.streams[id], opened = id, id, st, st
	}
	switch {
	case len(data) == 0:
		st.endLocked(io.EOF)
	case !st.deliver(data):
		st.resetLocked(errOverflow)
	}
	return opened, nil
}
