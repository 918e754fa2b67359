package httpapi

import "github.com/queengate/queengate/internal/network/netconn"

// WatchClient makes HangUp report any close from now on, for a request that waits for messages. It returns HangUp.Done.
func (x *Exchange) WatchClient() <-chan struct{} {
	if c, ok := netconn.From(x.Ctx.Conn()); ok {
		c.Watch(&x.HangUp)
	}
	return x.HangUp.Done()
}

// Withdraw records that a hang-up has ended the request. The connection closes after the response, or a request pipelined behind
// this one would overtake its retry.
func (x *Exchange) Withdraw() {
	x.Withdrawn = true
	x.Ctx.SetConnectionClose()
}
