package broker

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/network/multiplex"
	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/internal/wait"
)

// httpServer is the broker's HTTP server with its connections and handlers.
type httpServer struct {
	*fasthttp.Server

	conns       *conns
	multiplexed *multiplex.Listener // streams from gateways
	handlers    httpapi.Routes
	earlyAuth   fasthttp.RequestHandler // authenticates before the body is read; nil without JWT
}

// maxHeaderBytes limits the request headers (431 above it). It fits what a gateway accepts, re-escaped, plus its token.
const maxHeaderBytes = 32 << 10

func (b *Broker) initServer() {
	b.server.handlers = b.routes()
	b.server.conns, b.server.multiplexed = newConns(), multiplex.NewListener()
	b.server.Server = &fasthttp.Server{
		ConnState:    b.server.conns.track,
		Handler:      httpkit.PoisonOnRelease(httpkit.Barrier(b.log, b.metrics.panics, b.serve)),
		ErrorHandler: b.refuseUnreadable,
		Logger:       httpkit.ServerLog{Log: b.log},

		MaxRequestBodySize: b.cfg.MaxBodyBytes,
		ReadBufferSize:     maxHeaderBytes,
		ReadTimeout:        b.cfg.ReadTimeout,
		WriteTimeout:       b.cfg.WriteTimeout,
		IdleTimeout:        b.cfg.IdleTimeout,

		NoDefaultServerHeader:        true,
		NoDefaultDate:                true,
		NoDefaultContentType:         true,
		SecureErrorLogMessage:        true, // an error text must not quote a request
		DisablePreParseMultipartForm: true,
		ReduceMemoryUsage:            true, // a waiting connection releases its read buffer
		MaxIdleWorkerDuration:        b.cfg.WorkerIdleTime,
		CloseOnShutdown:              true,
	}
	if b.cfg.JWT != nil {
		b.server.earlyAuth = httpkit.Barrier(b.log, b.metrics.panics, b.refuseBeforeBody)
		b.server.HeaderReceived, b.server.ExpectHandler = b.headerReceived, b.expect
		b.server.ReadBufferSize = bearer.MaxTokenBytes + 4<<10 // the longest token, plus the other headers
	}
}

// offerMultiplexing tells a gateway that it can upgrade, or upgrades the connection if the request asks for it and reports
// true. Streams are served like any other connection, so each of their requests is authenticated.
func (b *Broker) offerMultiplexing(ctx *fasthttp.RequestCtx) (upgraded bool) {
	c, ok := netconn.From(ctx.Conn())
	if !ok || !b.cfg.Tenancy || b.draining.Load() || multiplex.IsStream(c) || netconn.PipeOf(c) != nil {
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
		if err := b.server.multiplexed.Serve(c.NetConn()); errors.Is(err, multiplex.ErrProtocol) {
			b.log.Warn("multiplexed connection closed", "peer", c.RemoteAddr().String(), "err", err)
		}
	})
	return true
}

// conns tracks the server's connections, so that a drain can interrupt unfinished requests. It excludes detached polls.
type conns struct {
	mu   sync.Mutex // guards open
	open map[*netconn.Conn]struct{}
}

func newConns() *conns { return &conns{open: map[*netconn.Conn]struct{}{}} }

// track is the server's ConnState hook.
func (s *conns) track(c net.Conn, state fasthttp.ConnState) {
	if state == fasthttp.StateActive || state == fasthttp.StateIdle {
		return // occurs on every request, and changes nothing here
	}
	h, ok := netconn.From(c)
	if !ok {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if state == fasthttp.StateNew {
		s.open[h] = struct{}{}
	} else {
		delete(s.open, h)
	}
}

// interruptEvery is how often a drain interrupts requests that are still being received.
const interruptEvery = 50 * time.Millisecond

// interruptReads waits for grace, and then interrupts every request that is still being received, until ctx ends. Those clients
// are told to retry elsewhere, which leaves the drain's time to the requests being served.
func (s *conns) interruptReads(ctx context.Context, grace time.Duration) {
	for pause := grace; wait.Sleep(ctx, pause); pause = interruptEvery {
		s.mu.Lock()
		for c := range s.open {
			c.InterruptRead()
		}
		s.mu.Unlock()
	}
}
