package netconn

import (
	"errors"
	"io"
	"net"
	"runtime"
	"slices"

	"github.com/valyala/fasthttp"
)

// Detached is a connection with an unanswered request and no goroutine, request context or buffer.
//
// A handler that has to wait calls Detach and returns. When the response is ready, Serve makes the server call the handler
// again on this connection, and Resumed gives it the saved state. The client notices nothing: pipelining, keep-alive and
// draining work as if the handler had waited.
type Detached struct {
	c *Conn
}

// errDetached ends the reading of the server's buffer during Detach.
var errDetached = errors.New("the connection is detached")

// nextRequest is a placeholder request that makes the server call the handler of a resumed connection.
var nextRequest = []byte("GET / HTTP/1.1\r\nHost: resumed\r\n\r\n")

// Detach takes the request's connection from the server, and reports whether that is possible. If so, the handler must
// return without a response. then is called once, in a new goroutine, after the server has released the connection, even
// if it has been closed meanwhile.
//
// The served connection must be a Conn, with any TLS below it. The server must not set KeepHijackedConns, which would leak
// a read buffer each time; Conn ignores the Close that the server calls instead. Detach refuses requests that have a body
// or are not keep-alive HTTP/1.1, and systems without a Watcher, where a hang-up would go unnoticed.
func Detach(ctx *fasthttp.RequestCtx, then func(*Detached)) bool {
	if len(ctx.Request.Body()) > 0 || !DetachAfterResponse(ctx, then) {
		return false
	}
	ctx.HijackSetNoResponse(true)
	return true
}

// DetachAfterResponse is Detach for a peer that expects two responses to one request. The server first sends the handler's
// response, which must not close the connection. If sending fails, the connection is closed but the callback still runs.
func DetachAfterResponse(ctx *fasthttp.RequestCtx, then func(*Detached)) bool {
	c, plain := ctx.Conn().(*Conn)
	h := &ctx.Request.Header
	if !plain || !watchable(c.Conn) || c.input.err != nil || c.framing.err != nil ||
		!h.IsHTTP11() || h.ConnectionClose() {
		return false
	}
	c.detaching = true
	ctx.Hijack(func(served net.Conn) {
		// Keep the pipelined requests that the server has already buffered.
		c.input.held = slices.Concat(readAll(served), c.input.held)
		c.input.first.done()
		c.handed.Store(true)
		// A new goroutine, because the server releases its reader only when this function returns.
		go then(&Detached{c})
	})
	return true
}

// readAll reads until any error. Unlike io.ReadAll it returns nil if there is nothing to read.
func readAll(r io.Reader) (all []byte) {
	var b [512]byte
	for {
		n, err := r.Read(b[:])
		all = append(all, b[:n]...)
		if err != nil {
			return all
		}
	}
}

// Resumed returns the state that was passed to Serve, once. It returns nil for a new request.
func Resumed(ctx *fasthttp.RequestCtx) any {
	c, ok := ctx.Conn().(*Conn)
	if !ok {
		return nil
	}
	state := c.state
	c.state = nil
	return state
}

// Watch calls WatchSocket on the connection.
func (d *Detached) Watch(input bool, notify func()) (s *Watcher, ok bool) {
	return WatchSocket(d.c.Conn, input, notify)
}

// Serve makes s call its handler with state, which must not be nil, and serves the connection until it ends or is detached
// again. The handler is called even if the connection is already closed.
//
// taken reports whether a handler received state. It is false if the server is full, and the connection is then closed.
func (d *Detached) Serve(s *fasthttp.Server, state any) (taken bool) {
	growStack(false)
	// A new Conn, because the server may still be cleaning up after the old one.
	c := &Conn{Conn: d.c.Conn, input: d.c.input, state: state}
	c.input.held = slices.Concat(nextRequest, c.input.held)
	// As with any served connection, the cause of its end does not matter.
	_ = s.ServeConn(c)
	return c.state == nil
}

// growStack gives a new goroutine the 16 KiB of stack that a request needs. Left alone, the stack would double several times
// deep inside the handler, and the runtime would adjust every frame each time. Callers pass false, so the frame is never used.
//
//go:noinline
func growStack(use bool) {
	if use {
		var frame [10 << 10]byte
		runtime.KeepAlive(&frame)
	}
}
