package edge

import (
	"crypto/tls"
	"net/netip"
	"runtime"
	"sync"
	"time"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/network/netconn"
)

// maxHandshakeTurn ends the turn of a handshake that is not computing, such as one that waits for its certificate.
const maxHandshakeTurn = 5 * time.Millisecond

func newHandshakeTurns(maxConns int) *fair.Semaphore[netip.Addr] {
	turns := max(1, min(runtime.NumCPU(), runtime.GOMAXPROCS(0)*3/4)) // the other processors keep serving requests
	return fair.NewSemaphore(turns, 1, 2*int64(maxConns), func(netip.Addr) fair.Weight { return fair.Usual })
}

// WithHandshakeTurns returns a copy of c whose handshakes compute in turns, in rotation by client address.
// Otherwise thousands of clients that connect together would fill Go's run queues, and all requests would wait behind them.
//
// A turn lasts from the client's hello to the server's reply, so a slow client cannot keep it.
func (a *Acceptor) WithHandshakeTurns(c *tls.Config) *tls.Config {
	if c == nil {
		return nil
	}
	paced := c.Clone()
	paced.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if a.handshakes.Enter(limitKey(addressOf(hello.Conn)), 0, a.cfg.HeadTime, nil) { // otherwise its deadline has passed
			leave := sync.OnceFunc(a.handshakes.Leave)
			time.AfterFunc(maxHandshakeTurn, leave)
			netconn.BeforeNextWrite(hello.Conn, leave)
		}
		if c.GetConfigForClient == nil {
			return nil, nil
		}
		return c.GetConfigForClient(hello)
	}
	return paced
}
