package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// maxConnIdle is well below the time after which a gateway closes an idle connection.
const maxConnIdle = 20 * time.Second

// errRefused is a response that a client would retry.
var errRefused = errors.New("refused")

// balancer sends each request to a random gateway. All clusters share its connections, as behind an HTTP load balancer.
type balancer struct {
	pools         []*connPool
	sent, refused atomic.Int64
}

func newBalancer(gateways []*lone) *balancer {
	b := &balancer{}
	for _, g := range gateways {
		b.pools = append(b.pools, &connPool{target: target{addr: g.plain}})
	}
	return b
}

// send appends the body of the response to dst. Connections are closed when the ctx that opened them ends.
func (b *balancer) send(ctx context.Context, dst, request []byte) ([]byte, error) {
	b.sent.Add(1)
	dst, err := b.pools[rand.IntN(len(b.pools))].send(ctx, dst, request)
	if errors.Is(err, errRefused) {
		b.refused.Add(1)
	}
	return dst, err
}

// connPool holds the idle connections to one gateway.
type connPool struct {
	target target
	mu     sync.Mutex
	idle   []idleConn
}

type idleConn struct {
	*conn
	since time.Time
}

func (p *connPool) send(ctx context.Context, dst, request []byte) ([]byte, error) {
	c, err := p.take(ctx)
	if err != nil {
		return nil, err
	}
	status, body, err := c.do(request)
	if err != nil {
		return nil, err
	}
	defer p.put(c)
	if status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable || status == http.StatusGatewayTimeout {
		return nil, fmt.Errorf("%w: %d %s", errRefused, status, body)
	}
	if status >= 300 {
		return nil, fmt.Errorf("%d %s", status, body)
	}
	return append(dst, body...), nil
}

func (p *connPool) take(ctx context.Context) (*conn, error) {
	if c := p.takeIdle(); c != nil {
		return c, c.SetDeadline(time.Now().Add(patience))
	}
	c, err := p.target.dial()
	if err == nil {
		context.AfterFunc(ctx, func() { c.Close() })
	}
	return c, err
}

func (p *connPool) takeIdle() *conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.idle) > 0 {
		last := p.idle[len(p.idle)-1]
		p.idle = p.idle[:len(p.idle)-1]
		if time.Since(last.since) < maxConnIdle {
			return last.conn
		}
		last.Close()
	}
	return nil
}

func (p *connPool) put(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, idleConn{c, time.Now()})
}
