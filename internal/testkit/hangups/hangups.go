// Package hangups helps tests of clients that hang up.
package hangups

import (
	"net"

	"github.com/queengate/queengate/internal/network/netconn"
)

// closed is a connection whose peer has hung up.
type closed struct{ net.Conn }

// OnHangUp makes netconn treat the connection as a multiplexed stream.
func (closed) OnHangUp(notify func()) { go notify() }

// Gone returns the HangUp of a client that has hung up.
func Gone() *netconn.HangUp {
	h := new(netconn.HangUp)
	h.Begin(closed{}, false)
	<-h.Done()
	h.End()
	return h
}

// AwaitWatch waits until the requests that this process is serving are old enough for a close to count as a hang-up.
func AwaitWatch() { Gone() }
