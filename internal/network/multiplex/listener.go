package multiplex

import (
	"context"
	"net"
	"sync"
)

// Listener is a net.Listener for the streams of the connections given to Serve. Safe for concurrent use.
type Listener struct {
	accepted chan *Stream

	closed  context.Context // sessions retire
	close   context.CancelFunc
	aborted context.Context // sessions end at once
	abort   context.CancelFunc

	mu       sync.Mutex // orders sessions.Add before sessions.Wait
	sessions sync.WaitGroup
}

// NewListener returns a listener without sessions.
func NewListener() *Listener {
	l := &Listener{accepted: make(chan *Stream)}
	l.closed, l.close = context.WithCancel(context.Background())
	l.aborted, l.abort = context.WithCancel(context.Background())
	return l
}

// Serve runs the server's end of a session on conn, like Session.Run.
func (l *Listener) Serve(conn net.Conn) error {
	l.mu.Lock()
	if l.closed.Err() != nil {
		l.mu.Unlock()
		return conn.Close()
	}
	l.sessions.Add(1)
	l.mu.Unlock()
	defer l.sessions.Done()
	s := newSession(conn, func(st *Stream) {
		select {
		case l.accepted <- st:
		case <-l.closed.Done():
			_ = st.Close()
		}
	})
	defer context.AfterFunc(l.closed, s.Retire)()
	defer context.AfterFunc(l.aborted, s.Close)()
	return s.Run()
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case st := <-l.accepted:
		return st, nil
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

// Close stops accepting and retires all sessions. Open streams go on.
func (l *Listener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.close()
	return nil
}

// Shutdown closes the listener and waits until the sessions have sent everything. When ctx ends, it cuts them off.
func (l *Listener) Shutdown(ctx context.Context) {
	_ = l.Close()
	defer context.AfterFunc(ctx, l.abort)()
	l.sessions.Wait()
}

// Addr implements net.Listener. Only the sessions have real addresses.
func (l *Listener) Addr() net.Addr { return &net.UnixAddr{Net: "multiplex", Name: Protocol} }
