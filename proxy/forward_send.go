package proxy

import (
	"sync"
	"time"

	"github.com/queengate/queengate/internal/poison"
	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/wire"
)

// smallBody is the size up to which copying a body behind its headers is cheaper than a vectored write.
const smallBody = 4 << 10

// requestBuffers pools the buffers in which request headers and small bodies are assembled.
var requestBuffers = sync.Pool{New: func() any { return new([]byte) }}

// attempt sends the exchange's request to one broker and awaits the response. A waiting fetch frees its slot.
func (g *Gateway) attempt(
	c *clientConn, tok *upstream.Token, b *upstream.Broker, call *upstream.Call, body []byte, wait time.Duration, deadline time.Time,
) (*upstream.Response, upstream.Progress, error) {
	ex, start := &c.ex, time.Now()
	sent, err := g.send(ex, tok, b, call, body, start, wait, deadline)
	if err != nil {
		return nil, upstream.Unsent, err
	}
	if wait > 0 {
		ex.leaveSlot()
	}
	if call == nil { // otherwise a hang-up cancels the call
		sent.PassOn(&c.HangUp)
	}
	resp, progress, err := awaitResponse(sent)
	if err == nil && wait == 0 {
		g.metrics.upstreamTime.observe(ex.route, resp.Received.Sub(start))
	}
	return resp, progress, err
}

// send sends the request to one broker. After an error, no byte was sent.
func (g *Gateway) send(
	ex *exchange, tok *upstream.Token, b *upstream.Broker, call *upstream.Call, body []byte,
	now time.Time, wait time.Duration, deadline time.Time,
) (sent *upstream.Request, err error) {
	span := ex.span.Child("upstream", tracing.Client)
	buf := requestBuffers.Get().(*[]byte)
	defer func() {
		poison.Bytes(*buf)
		requestBuffers.Put(buf)
	}()
	*buf = appendRequestHeaders((*buf)[:0], ex, tok, span, b.Host, wait, len(body))
	if len(body) <= smallBody {
		*buf = append(*buf, body...)
		body = nil
	}
	if body == nil && multiplexable(ex.route.Op) && ex.next == nil {
		sent, err = b.SendSmall(*buf, now, deadline)
	} else {
		sent, err = b.Send(call, *buf, body, now, deadline)
	}
	switch {
	case err == nil:
		sent.Span = span
	case span.Sampled():
		endAttempt(span, b, nil, upstream.Unsent, err)
	}
	return sent, err
}

// multiplexable reports whether a small request of this kind always has a short response.
func multiplexable(op wire.Op) bool {
	return op == wire.OpPush || op == wire.OpAck || op == wire.OpAckBatch
}

// awaitResponse waits for the response headers and ends the span of the attempt.
func awaitResponse(sent *upstream.Request) (*upstream.Response, upstream.Progress, error) {
	resp, progress, err := sent.Wait()
	if sent.Span.Sampled() {
		endAttempt(sent.Span, sent.Broker, resp, progress, err)
	}
	return resp, progress, err
}

// noResponseError returns the error for a request that a broker may have received, but did not respond to.
func noResponseError(err error) *wire.Error {
	if upstream.IsTimeout(err) || err == upstream.ErrBrokerDead {
		return wire.Wrap(wire.UpstreamTimeout, err)
	}
	return wire.Wrap(wire.BadGateway, err)
}

// faultKind returns the metric label of a failed attempt.
func faultKind(progress upstream.Progress, err error) string {
	switch {
	case progress == upstream.Unsent:
		return faultConnect
	case upstream.IsTimeout(err):
		return faultDeadline
	case err == upstream.ErrBrokerDead:
		return faultDead
	}
	return faultLost
}
