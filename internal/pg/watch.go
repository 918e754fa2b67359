package pg

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/network/netconn/rawio"
)

// Watch monitors the database of the pool that it is configured with (Config.Watch). It pings on its own session, so a busy
// pool cannot delay it, and can abort statements on a server that hangs. Such a server keeps its connections open but sends
// nothing, and its statement_timeout does not fire. Safe for concurrent use.
type Watch struct {
	fence  *fence
	config *pgconn.Config

	mu      sync.Mutex // guards below; held during a round trip
	conn    *pgconn.PgConn
	attempt *connectAttempt // nil unless it has outlasted a ping
}

// connectAttempt opens a Watch's session in the background.
type connectAttempt struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when conn and err are set
	conn   *pgconn.PgConn
	err    error
}

// recheckDelay is the pause before Cut checks again. If this process was suspended, responses may be waiting unread.
const recheckDelay = 100 * time.Millisecond

// Ping makes a round trip to the database, bypassing the pool: a full pool says nothing about the database's health. It
// also fails while the synchronous standby is stalled.
func (w *Watch) Ping(ctx context.Context) error {
	if err := w.fence.standby.refuse(); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	reused := w.conn != nil || w.attempt != nil
	err := w.pingLocked(ctx)
	if err != nil && reused && ctx.Err() == nil {
		return w.pingLocked(ctx) // the session had ended, as after a server restart
	}
	return err
}

func (w *Watch) pingLocked(ctx context.Context) error {
	err := w.runLocked(ctx, func(ctx context.Context, c *pgconn.PgConn) error { return c.Ping(ctx) })
	if sessionRefused(err) && w.fence.hasSessions() {
		return nil // the server has responded, and the pool works with the sessions that it has
	}
	return err
}

// runLocked makes a round trip on the Watch's session, which it opens if necessary.
func (w *Watch) runLocked(ctx context.Context, roundTrip func(context.Context, *pgconn.PgConn) error) error {
	if w.conn != nil && !w.fence.reusable(w.conn) {
		w.closeLocked()
	}
	if w.conn == nil {
		conn, err := w.connectLocked(ctx)
		if err != nil {
			return err
		}
		w.conn = conn
	}
	// Cancellation closes the connection instead of reaching pgx, which would dial the server again to send a cancel
	// request.
	stop := context.AfterFunc(ctx, sessionOf(w.conn).conn.cut)
	err := roundTrip(context.WithoutCancel(ctx), w.conn)
	stop()
	if err == nil && !w.fence.reusable(w.conn) {
		err = errors.New("the server was replaced or has become read-only")
	}
	if err != nil {
		w.closeLocked()
		err = errors.Join(ctx.Err(), err)
	}
	return err
}

// connectLocked waits for a new session. If ctx ends first, the next call waits for the same attempt. Connecting can take longer
// than any ping may, on a busy server or behind a first host that is silent.
func (w *Watch) connectLocked(ctx context.Context) (*pgconn.PgConn, error) {
	if w.attempt == nil {
		config := w.config.Copy()
		w.fence.trackConns(config)
		connecting, cancel := context.WithCancel(context.Background()) // connect_timeout bounds it
		a := &connectAttempt{cancel: cancel, done: make(chan struct{})}
		w.attempt = a
		go func() {
			defer close(a.done)
			defer cancel()
			a.conn, a.err = pgconn.ConnectConfig(connecting, config)
		}()
	}
	a := w.attempt
	select {
	case <-a.done:
		w.attempt = nil
		return a.conn, a.err
	case <-ctx.Done():
		return nil, fmt.Errorf("connect to the database: %w", ctx.Err())
	}
}

// Close ends the session and the monitoring of the disk and the standby. A later Ping opens a new session.
func (w *Watch) Close() {
	if w.fence != nil {
		w.fence.disk.close()
		w.fence.standby.close()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if a := w.attempt; a != nil {
		a.cancel()
		<-a.done
		w.conn, w.attempt = a.conn, nil
	}
	if w.conn != nil {
		w.closeLocked()
	}
}

func (w *Watch) closeLocked() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = w.conn.Close(ctx) // the session is discarded either way
	w.conn = nil
}

// Cut closes the pool's sessions that await a response, if the server hangs. asked is when a ping that failed was sent. The
// server hangs if no connection has received a byte for quiet, counted from asked or from the start of the oldest pending
// statement. A server that is only slow is left alone. Cut returns the number of sessions closed, and whether the server
// hangs, which it can without any pending statement.
//
// The outcome of the aborted statements is unknown: the server may still run them when it resumes. No cancel requests are
// sent.
func (w *Watch) Cut(asked time.Time, quiet time.Duration) (cut int, hangs bool) {
	if w.fence.silence(asked) < quiet {
		return 0, false
	}
	time.Sleep(recheckDelay)
	if w.fence.silence(asked) < quiet {
		return 0, false
	}
	for _, l := range w.fence.waiting() {
		l.cut()
		cut++
	}
	return cut, true
}

// trackedConn is a session's connection. It records when it waits for the server and when it last received data.
type trackedConn struct {
	net.Conn
	io    rawio.Conn
	fence *fence
	since atomic.Int64 // start of the current read, or 0; pgx reads only while it awaits a response

	established *atomic.Pointer[trackedConn] // shared by the connections to all hosts that were tried for the session

	mu     sync.Mutex // guards below
	closed bool       // cut was called
	cancel net.Conn   // carries pgx's cancel request, if any
}

// epoch is what stamps count from.
var epoch = time.Now()

func stamp(t time.Time) int64 { return max(int64(t.Sub(epoch)), 1) }

func (l *trackedConn) Read(b []byte) (int, error) {
	l.since.Store(stamp(time.Now()))
	n, err := l.io.Read(b)
	if n > 0 {
		l.fence.lastReceived.Store(stamp(time.Now()))
	}
	l.since.Store(0)
	return n, err
}

func (l *trackedConn) Write(b []byte) (int, error) { return l.io.Write(b) }

// SyscallConn gives access to the socket's options.
func (l *trackedConn) SyscallConn() (syscall.RawConn, error) {
	c, ok := l.Conn.(syscall.Conn)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	return c.SyscallConn()
}

// cut closes the connection, which fails a pending read at once.
func (l *trackedConn) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	// The session's user gets the error.
	_ = l.Conn.Close()
	if l.cancel != nil {
		_ = l.cancel.Close()
	}
}

// errCut refuses the cancel request that pgx sends after a session breaks. A hung server would not answer it either, and the
// session would keep its pool slot meanwhile.
var errCut = errors.New("the session was cut: nobody is asked to cancel its statement")

// trackConns makes the session that c opens use a trackedConn.
func (f *fence) trackConns(c *pgconn.Config) {
	dial := c.DialFunc
	var established atomic.Pointer[trackedConn]
	// Dials can overlap: pgx sends a cancel request to a host that has failed while it tries the next one.
	c.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		l := established.Load()
		if l != nil && l.wasCut() {
			return nil, errCut
		}
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		if l != nil {
			l.adoptCancelConn(conn)
			return conn, nil
		}
		return &trackedConn{Conn: conn, io: rawio.New(conn), fence: f, established: &established}, nil
	}
}

func (l *trackedConn) wasCut() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.closed
}

// adoptCancelConn makes cut close conn too. Any connection that is dialed after the session is established is for a cancel request.
func (l *trackedConn) adoptCancelConn(conn net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		_ = conn.Close() // cut while it was dialled
	}
	l.cancel = conn
}

func (l *trackedConn) markEstablished() { l.established.Store(l) }

// silence returns how long the server has sent nothing while a response was due: since asked, or since the oldest pending
// statement.
func (f *fence) silence(asked time.Time) time.Duration {
	from := stamp(asked)
	for _, l := range f.waiting() {
		if since := l.since.Load(); since != 0 {
			from = min(from, since)
		}
	}
	return time.Since(epoch) - time.Duration(max(from, f.lastReceived.Load()))
}

// waiting returns the connections that await a response.
func (f *fence) waiting() (all []*trackedConn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for s := range f.links {
		if s.conn != nil && s.conn.since.Load() != 0 {
			all = append(all, s.conn)
		}
	}
	return all
}
