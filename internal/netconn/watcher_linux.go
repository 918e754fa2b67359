package netconn

import (
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// watchersSupported reports whether WatchSocket works on this system.
const watchersSupported = true

// poller is an epoll descriptor with all watched sockets, and the goroutine that serves it. That goroutine waits in the
// runtime's network poller, so it occupies no thread.
//
// Events carry a watcher id that is never reused. A late event therefore cannot reach the watcher of another connection
// that got the same descriptor.
type poller struct {
	raw syscall.RawConn // of the epoll descriptor

	mu       sync.Mutex // guards the fields below and Watcher.notify; held while notify runs
	watchers map[uint64]*Watcher
	last     uint64
}

// sharedPoller returns the poller of the process, or nil if it cannot be created.
var sharedPoller = sync.OnceValue(func() *poller {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil
	}
	// The runtime polls only non-blocking descriptors.
	err = unix.SetNonblock(fd, true)
	f := os.NewFile(uintptr(fd), "epoll")
	if err != nil || f.SetReadDeadline(time.Time{}) != nil {
		_ = f.Close() // unused
		return nil
	}
	raw, err := f.SyscallConn()
	if err != nil {
		return nil
	}
	l := &poller{raw: raw, watchers: map[uint64]*Watcher{}}
	go l.run()
	return l
})

// run dispatches events for the life of the process.
func (l *poller) run() {
	events := make([]unix.EpollEvent, 128)
	err := l.raw.Read(func(epoll uintptr) bool {
		for {
			n, err := unix.EpollWait(int(epoll), events, 0)
			switch {
			case err == unix.EINTR:
			case err != nil:
				panic(fmt.Sprintf("epoll_wait: %v", err)) // only a wrong descriptor or address can cause it
			case n == 0:
				return false // wait for more
			default:
				l.report(events[:n])
			}
		}
	})
	panic(fmt.Sprintf("the connection watcher failed: %v", err)) // its descriptor is never closed
}

func (l *poller) report(events []unix.EpollEvent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range events {
		if s := l.watchers[idOf(&events[i])]; s != nil {
			s.fireLocked()
		}
	}
}

// fireLocked calls notify, once.
func (s *Watcher) fireLocked() {
	if notify := s.notify; notify != nil {
		s.notify = nil
		notify()
	}
}

func (s *Watcher) register(input bool) bool {
	l := sharedPoller()
	if l == nil {
		return false
	}
	raw, err := s.conn.SyscallConn()
	if err != nil {
		return false
	}
	l.mu.Lock()
	l.last++
	s.id = l.last
	l.watchers[s.id] = s
	l.mu.Unlock()
	// One-shot and level-triggered, so a hang-up that has already happened is reported too.
	e := unix.EpollEvent{Events: unix.EPOLLRDHUP | unix.EPOLLONESHOT, Fd: int32(uint32(s.id)), Pad: int32(uint32(s.id >> 32))}
	if input {
		e.Events |= unix.EPOLLIN
	}
	var refused error
	closed := l.control(raw, unix.EPOLL_CTL_MOD, &e, &refused)
	if closed == nil && refused == unix.ENOENT { // the socket's first watcher
		closed = l.control(raw, unix.EPOLL_CTL_ADD, &e, &refused)
	}
	switch {
	case closed != nil:
		s.Fire() // a closed socket produces no event
	case refused != nil:
		l.unregister(s)
		return false
	}
	return true
}

func idOf(e *unix.EpollEvent) uint64 { return uint64(uint32(e.Fd)) | uint64(uint32(e.Pad))<<32 }

// control calls epoll_ctl for a socket and stores its error in refused. It returns an error if the socket is closed.
func (l *poller) control(raw syscall.RawConn, op int, e *unix.EpollEvent, refused *error) error {
	return raw.Control(func(fd uintptr) {
		if err := l.raw.Control(func(epoll uintptr) { *refused = unix.EpollCtl(int(epoll), op, int(fd), e) }); err != nil {
			*refused = err
		}
	})
}

func (l *poller) unregister(s *Watcher) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.watchers, s.id)
	s.notify = nil
}

// Fire calls notify as if an event had happened. Code that closes a watched connection must call it, because epoll drops
// closed descriptors silently.
func (s *Watcher) Fire() {
	l := sharedPoller()
	l.mu.Lock()
	defer l.mu.Unlock()
	s.fireLocked()
}

// Stop ends the watch. It waits for a running notify, and none is called afterwards. The socket stays in the epoll set until
// it is closed, because rearming it for the next watcher costs much less than removing and adding it.
func (s *Watcher) Stop() { sharedPoller().unregister(s) }
