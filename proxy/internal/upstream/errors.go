package upstream

import (
	"errors"
	"io"
	"syscall"

	"github.com/queengate/queengate/internal/network/dnscache"
)

// ErrBrokerDead ends a request whose broker stopped responding to probes.
var ErrBrokerDead = errors.New("broker is not responding to health probes")

// isTimeout reports whether a deadline ended the operation. fasthttp's own timeouts are no net.Error.
func IsTimeout(err error) bool {
	var t interface{ Timeout() bool }
	return errors.As(err, &t) && t.Timeout()
}

// unreachable reports whether a connection failure is the broker's fault rather than local (no free descriptor or port)
// or a cancellation.
func unreachable(err error) bool {
	return IsTimeout(err) || dnscache.IsNotFound(err) || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) ||
		errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH) || errors.Is(err, syscall.ENOENT) // no socket
}

// closedByPeer reports whether the broker closed the connection.
func closedByPeer(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
