package edge

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/pires/go-proxyproto"
)

// proxyProtocolListener requires a PROXY protocol header (version 1 or 2) from trusted proxies and accepts other peers
// unchanged. Connection limits need the client's address at Accept, so each header is read in its own goroutine;
// with the library's listener one silent peer would block all others.
type proxyProtocolListener struct {
	net.Listener
	acceptor *Acceptor
	start    func()
	stop     context.CancelFunc
	done     <-chan struct{}
	ready    chan acceptResult
}

type acceptResult struct {
	conn net.Conn
	err  error
}

// withProxyProtocol wraps ln if the PROXY protocol is on.
func (a *Acceptor) withProxyProtocol(ln net.Listener) net.Listener {
	if !a.cfg.ProxyProtocol {
		return ln
	}
	ctx, stop := context.WithCancel(context.Background())
	l := &proxyProtocolListener{Listener: ln, acceptor: a, stop: stop, done: ctx.Done(), ready: make(chan acceptResult)}
	l.start = sync.OnceFunc(func() { go l.run(ctx) })
	return l
}

func (l *proxyProtocolListener) Accept() (net.Conn, error) {
	l.start()
	select {
	case r := <-l.ready:
		return r.conn, r.err
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *proxyProtocolListener) Close() error {
	l.stop()
	return l.Listener.Close()
}

func (l *proxyProtocolListener) run(ctx context.Context) {
	a := l.acceptor
	pending := make(chan struct{}, a.cfg.MaxConns)
	for ctx.Err() == nil {
		c, err := l.Listener.Accept()
		if err != nil || !a.proxies.contains(addressOf(c)) {
			l.deliver(acceptResult{c, err})
			continue
		}
		pending <- struct{}{}
		go func() {
			defer func() { <-pending }()
			proxied, err := readProxyHeader(ctx, c, a.cfg.HeadTime)
			if err != nil {
				a.log.Debug("no valid PROXY protocol header; closing the connection", "peer", c.RemoteAddr(), "err", err)
				a.cfg.OnRefused()
				c.Close()
				return
			}
			l.deliver(acceptResult{conn: proxied})
		}()
	}
}

func (l *proxyProtocolListener) deliver(r acceptResult) {
	select {
	case l.ready <- r:
	case <-l.done:
		if r.conn != nil {
			r.conn.Close()
		}
	}
}

// readProxyHeader closes c if the header takes longer than timeout or ctx ends.
func readProxyHeader(ctx context.Context, c net.Conn, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	r := bufio.NewReader(c)
	header, err := proxyproto.Read(r)
	if err != nil {
		return nil, err
	}
	rest, err := r.Peek(r.Buffered())
	p := &proxiedConn{Conn: c, unread: bytes.Clone(rest)}
	if source, _, ok := header.TCPAddrs(); ok && header.Command.IsProxy() { // a health check names no client
		p.client, p.https = source, reportsTLS(header)
	}
	return p, err
}

// reportsTLS reports whether the client connected to the load balancer with TLS. Only version 2 can say so, in the
// lowest bit of the first byte of its PP2_TYPE_SSL field.
func reportsTLS(header *proxyproto.Header) bool {
	fields, _ := header.TLVs() // malformed fields report nothing
	return slices.ContainsFunc(fields, func(f proxyproto.TLV) bool {
		return f.Type == proxyproto.PP2_TYPE_SSL && len(f.Value) > 0 && f.Value[0]&1 != 0
	})
}

// findProxied looks through TLS and other wrappers. It returns nil for a connection without a PROXY protocol header.
func findProxied(c net.Conn) *proxiedConn {
	switch c := c.(type) {
	case *proxiedConn:
		return c
	case interface{ NetConn() net.Conn }:
		return findProxied(c.NetConn())
	}
	return nil
}

// proxiedConn is a connection after its PROXY protocol header.
type proxiedConn struct {
	net.Conn
	client net.Addr // nil if the header names none
	https  bool     // the load balancer terminated TLS
	unread []byte   // arrived together with the header
}

func (c *proxiedConn) Read(p []byte) (int, error) {
	if len(c.unread) == 0 {
		c.unread = nil
		return c.Conn.Read(p)
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

func (c *proxiedConn) RemoteAddr() net.Addr { return cmp.Or(c.client, c.Conn.RemoteAddr()) }

// NetConn exposes the socket, so that a parked poll notices a hang-up.
func (c *proxiedConn) NetConn() net.Conn { return c.Conn }

// CloseWrite supports the lingering close.
func (c *proxiedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
