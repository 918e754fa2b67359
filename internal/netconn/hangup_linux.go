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
