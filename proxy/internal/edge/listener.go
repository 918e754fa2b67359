package edge

import (
	"crypto/tls"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/network/netconn"
)

// Config holds the limits of client connections. proxy.Config describes its fields.
type Config struct {
	MaxConns, MaxAddressConns, MaxHeadBytes int
	HeadTime, WriteTime                     time.Duration
	TrustedProxies                          []netip.Prefix
	ProxyProtocol                           bool

	// Wrap returns the connection that the HTTP server gets. Its Close must call that of the Conn.
	Wrap func(*Conn) net.Conn
	// OnRefused is called for each connection that is closed instead of served.
	OnRefused func()
}

// Acceptor applies one set of connection limits to any number of listeners. Safe for concurrent use.
type Acceptor struct {
	log     *slog.Logger
	cfg     Config
	proxies trustedProxies
	limits  *connLimits

	handshakes *fair.Semaphore[netip.Addr]
}

// NewAcceptor returns an Acceptor without listeners.
func NewAcceptor(log *slog.Logger, c Config) *Acceptor {
	a := &Acceptor{log: log, cfg: c, proxies: c.TrustedProxies, limits: newConnLimits(&c), handshakes: newHandshakeTurns(c.MaxConns)}
	a.proxies.warnIfUnrestricted(log)
	return a
}

// Listen wraps a public listener.
func (a *Acceptor) Listen(ln net.Listener) net.Listener {
	return a.wrap(netconn.DeadlineListener{Listener: a.withProxyProtocol(ln)}, false)
}

// ListenTLS is Listen for clients that speak TLS.
func (a *Acceptor) ListenTLS(ln net.Listener, c *tls.Config) net.Listener {
	return a.wrap(tls.NewListener(netconn.DeadlineListener{Listener: a.withProxyProtocol(ln)}, a.WithHandshakeTurns(c)), false)
}

// ListenPrivate wraps a listener on the operators' network. It never expects the PROXY protocol.
func (a *Acceptor) ListenPrivate(ln net.Listener) net.Listener {
	return a.wrap(netconn.DeadlineListener{Listener: ln}, true)
}

func (a *Acceptor) wrap(ln net.Listener, private bool) net.Listener {
	return &listener{Listener: netconn.RetryListener{Listener: ln, Log: a.log}, acceptor: a, private: private, close: sync.OnceValue(ln.Close)}
}

// Open returns the number of open connections.
func (a *Acceptor) Open() int64 {
	a.limits.mu.Lock()
	defer a.limits.mu.Unlock()
	return int64(len(a.limits.conns))
}

// CloseAll closes all connections without lingering, and returns how many there were.
func (a *Acceptor) CloseAll() int {
	a.limits.mu.Lock()
	conns := slices.Collect(maps.Keys(a.limits.conns))
	a.limits.mu.Unlock()
	for _, c := range conns {
		c.lingers.Store(false)
		_ = c.Close() // its server notices
	}
	return len(conns)
}

// listener returns the connections that are within the limits.
type listener struct {
	net.Listener
	acceptor *Acceptor
	private  bool
	close    func() error
}

// Close implements net.Listener. fasthttp and the drain may both close.
func (l *listener) Close() error { return l.close() }

// Accept implements net.Listener. It closes connections beyond a limit.
func (l *listener) Accept() (net.Conn, error) {
	a := l.acceptor
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		cc := &Conn{Conn: c, acceptor: a, Client: Client{Addr: addressOf(c), Private: l.private}}
		cc.Client.trusted, cc.Client.HTTPS = a.proxies.inspect(c)
		if !a.limits.acquire(cc) {
			a.cfg.OnRefused()
			_ = c.Close()
			continue
		}
		cc.Client.Text, cc.input = cc.Client.Addr.String(), netconn.NewInput(c)
		return netconn.NewConn(a.cfg.Wrap(cc)), nil
	}
}

// addressOf returns the client's address, the zero value for a connection without one.
func addressOf(c net.Conn) netip.Addr {
	if a, ok := c.RemoteAddr().(*net.TCPAddr); ok {
		return a.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}
