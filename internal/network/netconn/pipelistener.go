package netconn

import (
	"net"
	"sync"
	"syscall"
)

// PipeListener is a net.Listener for the connections that its Dial method makes. Safe for concurrent use.
type PipeListener struct {
	mu      sync.Mutex // guards backlog and closed
	changed sync.Cond
	backlog []*Pipe
	closed  bool
}

// NewPipeListener returns an open listener.
func NewPipeListener() *PipeListener {
	l := &PipeListener{}
	l.changed.L = &l.mu
	return l
}

// Dial returns a new connection without waiting for Accept. After Close it fails as a closed port does.
func (l *PipeListener) Dial() (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, syscall.ECONNREFUSED
	}
	client, server := newPipe()
	l.backlog = append(l.backlog, server)
	l.changed.Signal()
	return client, nil
}

// Accept implements net.Listener.
func (l *PipeListener) Accept() (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.backlog) == 0 {
		if l.closed {
			return nil, net.ErrClosed
		}
		l.changed.Wait()
	}
	server := l.backlog[0]
	l.backlog[0], l.backlog = nil, l.backlog[1:]
	return server, nil
}

// Close implements net.Listener. It closes the connections that were not accepted; the others go on.
func (l *PipeListener) Close() error {
	l.mu.Lock()
	backlog := l.backlog
	l.closed, l.backlog = true, nil
	l.mu.Unlock()
	l.changed.Broadcast()
	for _, server := range backlog {
		_ = server.Close() // it never fails
	}
	return nil
}

// Addr implements net.Listener.
func (*PipeListener) Addr() net.Addr { return pipeAddr }
