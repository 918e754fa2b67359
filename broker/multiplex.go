package broker

import (
	"errors"
	"net"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/multiplex"
	"github.com/queengate/queengate/internal/netconn"
)

// offerMultiplexing tells a gateway that it can upgrade, or upgrades the connection if the request asks for it and reports
// true. Streams are served like any other connection, so each of their requests is authenticated.
func (b *Broker) offerMultiplexing(ctx *fasthttp.RequestCtx) (upgraded bool) {
	c, ok := netconn.From(ctx.Conn())
	if !ok || !b.cfg.Tenancy || b.draining.Load() || multiplex.IsStream(c) {
		return false
	}
	ctx.Response.Header.Set(fasthttp.HeaderUpgrade, multiplex.Protocol)
	ctx.Response.Header.Set(fasthttp.HeaderConnection, "Upgrade")
	if string(ctx.Request.Header.Peek(fasthttp.HeaderUpgrade)) != multiplex.Protocol {
		return false
	}
	ctx.SetStatusCode(fasthttp.StatusSwitchingProtocols)
	ctx.Hijack(func(net.Conn) {
		// The gateway sends nothing before it has the response, so the server has buffered nothing.
		if err := b.multiplexed.Serve(c.NetConn()); errors.Is(err, multiplex.ErrProtocol) {
			b.log.Warn("multiplexed connection closed", "peer", c.RemoteAddr().String(), "err", err)
		}
	})
	return true
}
