package upstream

import (
	"io"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/poison"
	"github.com/queengate/queengate/wire"
)

// maxDiscard is the longest body worth draining to reuse its connection.
const maxDiscard = 64 << 10

var drainingHeader, nextWaitHeader = []byte(wire.HeaderDraining), []byte(wire.HeaderNextWait)

// Response is a broker response whose headers have been read. Call exactly one of Discard, Release, ReleaseForPoll
// and Abort.
type Response struct {
	HTTP     *fasthttp.Response
	conn     *conn
	broker   *Broker
	Received time.Time // when the headers arrived
}

// Status returns the HTTP status code.
func (resp *Response) Status() int { return resp.HTTP.StatusCode() }

// Size returns the body length, or -1 if unknown.
func (resp *Response) Size() int {
	if resp.HTTP.BodyStream() == nil {
		return 0
	}
	return max(resp.HTTP.Header.ContentLength(), -1)
}

// Release frees a fully read response and reuses its connection if possible.
func (resp *Response) Release() {
	conn, keep := resp.conn, !resp.HTTP.ConnectionClose() && !resp.draining() && !resp.pollFollows()
	// Closing gives the stream back to its pool; it was read to the end.
	_ = resp.HTTP.CloseBodyStream()
	releaseHTTP(resp.HTTP)
	if keep && conn.br.Buffered() == 0 && conn.SetDeadline(time.Time{}) == nil {
		poison.Reader(conn.br, conn.Conn)
		conn.pool.put(conn, resp.Received)
		return
	}
	_ = conn.Close()
}

func releaseHTTP(r *fasthttp.Response) {
	httpkit.PoisonResponse(r)
	fasthttp.ReleaseResponse(r)
}

// ReleaseForPoll is Release, except if the broker has left a poll waiting on the connection: then it returns that poll. The
// caller must call its Adopt or its Abort.
func (resp *Response) ReleaseForPoll() *Request {
	if !resp.pollFollows() || resp.HTTP.ConnectionClose() {
		resp.Release()
		return nil
	}
	_ = resp.HTTP.CloseBodyStream() // as in Release
	releaseHTTP(resp.HTTP)
	return &Request{Broker: resp.broker, conn: resp.conn}
}

// pollFollows reports whether the broker will send another response; see wire.HeaderNextWait.
func (resp *Response) pollFollows() bool {
	return len(resp.HTTP.Header.PeekCanonical(nextWaitHeader)) > 0
}

// Abort frees the response and closes its connection.
func (resp *Response) Abort() {
	_ = resp.conn.Close()
	_ = resp.HTTP.CloseBodyStream()
	releaseHTTP(resp.HTTP)
}

// Discard drains a short body and releases the response. It aborts if the body is long.
func (resp *Response) Discard() {
	if s := resp.HTTP.BodyStream(); s != nil {
		if n, err := io.Copy(io.Discard, io.LimitReader(s, maxDiscard+1)); err != nil || n > maxDiscard {
			resp.Abort()
			return
		}
	}
	resp.Release()
}

// draining reports whether the broker is shutting down.
func (resp *Response) draining() bool { return len(resp.HTTP.Header.PeekCanonical(drainingHeader)) > 0 }

// Peek returns a short body without consuming it, or nil if the body is long or incomplete.
func (resp *Response) Peek() []byte {
	size := resp.Size()
	if size <= 0 || size > readBufferSize/2 {
		return nil
	}
	// The body stream shares this buffer. If Peek fails, a later read reports the error.
	b, err := resp.conn.br.Peek(size)
	if err != nil {
		return nil
	}
	return b
}

// ReadEOF consumes the end of a body whose announced length has been read.
func (resp *Response) ReadEOF() {
	var b [1]byte
	if n, err := resp.HTTP.BodyStream().Read(b[:]); n != 0 || err != io.EOF {
		resp.HTTP.SetConnectionClose() // the framing is off: do not use the connection again
	}
}

// BrokerDied reports whether the connection was closed because the broker stopped responding to probes.
func (resp *Response) BrokerDied() bool { return resp.conn.wasAborted() }

// SetReadDeadline sets the deadline for reading the body.
func (resp *Response) SetReadDeadline(t time.Time) error { return resp.conn.SetReadDeadline(t) }
