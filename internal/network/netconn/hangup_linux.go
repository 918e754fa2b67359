package netconn

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// socketHungUp is HungUp for a socket.
func socketHungUp(sc syscall.Conn) bool {
	raw, err := sc.SyscallConn()
	if err != nil {
		return true // closed here
	}
	const ended = unix.POLLRDHUP | unix.POLLHUP | unix.POLLERR
	gone := false
	err = raw.Control(func(fd uintptr) {
		look := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
		n, err := unix.Poll(look, 0)
		gone = err == nil && n > 0 && look[0].Revents&ended != 0
	})
	return gone || err != nil
}

// socketUnread returns the number of bytes in a socket's receive buffer. A closed one has none.
func socketUnread(sc syscall.Conn) (n int) {
	raw, err := sc.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCINQ) })
	return n
}
