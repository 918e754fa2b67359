package netconn

import (
	"net"
	"syscall"
)

// Watcher waits for one event on a socket without reading from it. See WatchSocket.
type Watcher struct {
	conn   syscall.Conn
	id     uint64 // identifies it in epoll events
	notify func() // nil once called or stopped; guarded by poller.mu
}

// WatchSocket calls notify once when the peer closes c or its writing side, within the limits described at HungUp. With
// input, it also fires when there is something to read; bytes buffered by a wrapper such as TLS do not count. notify must
// not block or call a Watcher's methods. All watchers share one goroutine, so a quiet connection costs about 200 bytes.
//
// A connection has at most one Watcher at a time. Call Stop before reusing c. ok is false if c is not a socket or the
// system has no epoll.
func WatchSocket(c net.Conn, input bool, notify func()) (s *Watcher, ok bool) {
	sc := socketOf(c)
	if sc == nil {
		return nil, false
	}
	s = &Watcher{conn: sc, notify: notify}
	return s, s.register(input)
}

// socketOf returns the socket below any wrappers that have a NetConn method, or nil.
func socketOf(c net.Conn) syscall.Conn {
	for {
		switch w := c.(type) {
		case syscall.Conn:
			return w
		case interface{ NetConn() net.Conn }:
			c = w.NetConn()
		default:
			return nil
		}
	}
}
