package netconn

import (
	"net"
	"sync"
	"syscall"
)

// Watcher waits for one event on a connection without reading from it. See WatchSocket.
type Watcher struct {
	id uint64 // identifies it in epoll events; 0 on a Pipe

	mu     sync.Mutex // held while notify runs
	notify func()     // nil once called or stopped
}

// WatchSocket calls notify once when the peer closes c or its writing side, within the limits described at HungUp. With
// input, it also fires when there is something to read; bytes buffered by a wrapper such as TLS do not count. notify must
// not block or call a Watcher's methods. No watcher has a goroutine of its own, so a quiet connection costs about 200 bytes.
//
// A connection has at most one Watcher at a time. Call Stop before reusing c. ok is false unless c is a Pipe, a socket on a
// system with epoll, or a stream of package multiplex. The input of a stream cannot be watched.
func WatchSocket(c net.Conn, input bool, notify func()) (s *Watcher, ok bool) {
	s = &Watcher{notify: notify}
	if p := PipeOf(c); p != nil {
		p.watch(s, input)
		return s, true
	}
	if st, ok := unwrap[stream](c); ok && !input {
		st.OnHangUp(s.Fire)
		return s, true
	}
	sc, ok := unwrap[syscall.Conn](c)
	return s, ok && s.register(sc, input)
}

// stream is a connection of package multiplex.
type stream interface{ OnHangUp(notify func()) }

// watchable reports whether WatchSocket can work on c, also for input.
func watchable(c net.Conn) bool {
	_, socket := unwrap[syscall.Conn](c)
	return socket && watchersSupported || PipeOf(c) != nil
}

// Fire calls notify as if an event had happened. Code that closes a watched socket must call it, because epoll drops
// closed descriptors silently.
func (s *Watcher) Fire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if notify := s.notify; notify != nil {
		s.notify = nil
		notify()
	}
}

// Stop ends the watch. It waits for a running notify, and none is called afterwards.
func (s *Watcher) Stop() {
	s.mu.Lock()
	s.notify = nil
	s.mu.Unlock()
	if s.id != 0 {
		s.unregister()
	}
}

// HungUp reports whether the peer has closed the connection or its writing side, even if unread bytes precede the close.
// It unwraps TLS and other wrappers, reads nothing and does not block. It returns false unless c is a Pipe, or a socket on
// Linux.
//
// A close cannot be seen while the peer has more left to send than the receive buffer holds.
func HungUp(c net.Conn) bool {
	if p := PipeOf(c); p != nil {
		return p.hungUp()
	}
	sc, ok := unwrap[syscall.Conn](c)
	return ok && socketHungUp(sc)
}
