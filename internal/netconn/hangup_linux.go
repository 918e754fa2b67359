package netconn

import (
	"net"

	"golang.org/x/sys/unix"
)

// HungUp reports whether the peer has closed the connection or its writing side, even if unread bytes precede the close.
// It unwraps TLS and other wrappers, reads nothing and does not block. It returns false if c is not a socket.
//
// A close cannot be seen while the peer has more left to send than the receive buffer holds.
func HungUp(c net.Conn) bool {
	sc := socketOf(c)
	if sc == nil {
		return false
	}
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
