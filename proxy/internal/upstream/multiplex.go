package upstream

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/multiplex"
	"github.com/queengate/queengate/internal/network/netconn"
)

// SendSmall is Send for a whole request that does not wait and has a short response. It uses a stream of the multiplexed
// connection if there is one.
func (b *Broker) SendSmall(request []byte, now, deadline time.Time) (*Request, error) {
	if c := b.stream(now); c != nil {
		if req, err := c.request(b, nil, request, nil, now, deadline); err == nil {
			return req, nil
		}
	}
	return b.Send(nil, request, nil, now, deadline)
}

// IdleStreams returns the number of pooled streams that no request is using.
func (b *Broker) IdleStreams() int { return b.streams.idleCount() }

// stream returns an idle or new stream, or nil.
func (b *Broker) stream(now time.Time) *conn {
	if c := b.streams.takeReusable(nil, now); c != nil {
		return c
	}
	s := b.session.Load()
	if s == nil {
		return nil
	}
	stream := s.Open(now)
	if stream == nil {
		return nil
	}
	c := &conn{Conn: netconn.WithLazyDeadlines(stream), stream: stream, pool: &b.streams, index: -1}
	c.acquireReader()
	b.streams.add(c, nil)
	return c
}

// keepMultiplexed replaces the multiplexed connection whenever a probe finds the broker offering one and the current one is
// not usable. It returns when ctx has ended and the last stream is closed, or the pools are.
func (ps *Pools) keepMultiplexed(ctx context.Context, b *Broker) {
	var sessions sync.WaitGroup
	defer sessions.Wait()
	defer b.replaceSession(nil)
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.multiplexOffered:
		}
		if s := b.session.Load(); s != nil && s.Usable(time.Now()) {
			continue
		}
		b.replaceSession(nil)
		c, err := ps.dialer.upgrade(b)
		if err != nil {
			ps.log.Debug("cannot open multiplexed connection; will retry", "cell", b.Pool.Cell, "broker", b.Address, "err", err)
			continue
		}
		s := multiplex.NewClient(c)
		b.replaceSession(s)
		sessions.Go(func() {
			defer context.AfterFunc(ps.probing, s.Close)()
			if err := s.Run(); errors.Is(err, multiplex.ErrProtocol) {
				ps.log.Warn("multiplexed connection failed; will reconnect", "cell", b.Pool.Cell, "broker", b.Address, "err", err)
			}
		})
	}
}

// replaceSession lets the requests of the current session finish.
func (b *Broker) replaceSession(next *multiplex.Session) {
	if old := b.session.Swap(next); old != nil {
		old.Retire()
		b.streams.closeIdle()
	}
}

// upgrade dials a broker and switches the connection to the multiplexed protocol.
func (d *dialer) upgrade(b *Broker) (_ net.Conn, err error) {
	deadline := time.Now().Add(d.connectTimeout)
	c, err := d.dial(b.Address, deadline)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = c.Close()
		}
	}()
	if err := c.SetDeadline(deadline); err != nil {
		return nil, err
	}
	if _, err := fmt.Fprintf(c, "GET /livez HTTP/1.1\r\nHost: broker\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", multiplex.Protocol); err != nil {
		return nil, err
	}
	var h fasthttp.ResponseHeader
	br := bufio.NewReader(c)
	if err := h.Read(br); err != nil {
		return nil, err
	}
	if h.StatusCode() != fasthttp.StatusSwitchingProtocols || br.Buffered() > 0 {
		return nil, fmt.Errorf("the broker declined the upgrade (status %d)", h.StatusCode())
	}
	return netconn.WithLazyDeadlines(c), c.SetDeadline(time.Time{})
}
