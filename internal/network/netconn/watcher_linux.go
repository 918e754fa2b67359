package netconn

import (
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// watchersSupported reports whether WatchSocket works for sockets on this system.
const watchersSupported = true

// poller is an epoll descriptor with all watched sockets, and the goroutine that serves it. That goroutine waits in the
// runtime's network poller, so it occupies no thread.
//
// Events carry a watcher id that is never reused. A late event therefore cannot reach the watcher of another connection
// that got the same descriptor.
type poller struct {
	raw syscall.RawConn // of the epoll descriptor

	lastID atomic.Uint64
	shards [32]watcherShard // by id
}

type watcherShard struct {
	mu       sync.Mutex
	watchers map[uint64]*Watcher
}

func (l *poller) shard(id uint64) *watcherShard { return &l.shards[id%uint64(len(l.shards))] }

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
	l := &poller{raw: raw}
	for i := range l.shards {
		l.shards[i].watchers = map[uint64]*Watcher{}
	}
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
	for i := range events {
		id := idOf(&events[i])
		shard := l.shard(id)
		shard.mu.Lock()
		s := shard.watchers[id]
		shard.mu.Unlock()
		if s != nil {
			s.Fire()
		}
	}
}

func (s *Watcher) register(sc syscall.Conn, input bool) bool {
	l := sharedPoller()
	if l == nil {
		return false
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return false
	}
	s.id = l.lastID.Add(1)
	shard := l.shard(s.id)
	shard.mu.Lock()
	shard.watchers[s.id] = s
	shard.mu.Unlock()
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
		s.Stop()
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

// unregister makes the poller ignore the watcher's events. The socket stays in the epoll set until it is closed, because
// rearming it for the next watcher costs much less than removing and adding it.
func (s *Watcher) unregister() {
	shard := sharedPoller().shard(s.id)
	shard.mu.Lock()
	defer shard.mu.Unlock()
	delete(shard.watchers, s.id)
}
