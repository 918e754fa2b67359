package proxy

import (
	"bytes"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/klauspost/compress/gzip"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/netconn"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

const (
	// firstRead is the most memory reserved before a body arrives, so that a Content-Length alone cannot fill the budget.
	firstRead = 256 << 10
	// prefetched is how much of a body fasthttp has read before a handler runs.
	prefetched = 8 << 10
	// maxIgnoredBody is the cap of a body that the route has no use for.
	maxIgnoredBody = 64 << 10
)

// bodyReader reads request bodies within their size limits, the memory budget and the minimum transfer rate.
type bodyReader struct {
	cfg    *Config
	gate   *quota.Gate
	budget *capacity.Budget
	turns  *fair.Scheduler[uuid.UUID]
}

// bodyLimit is the cap of a body.
type bodyLimit struct {
	bytes   int64
	planned bool // the plan's; otherwise the gateway's own
}

// bodyLimit returns the cap of the body of a route for a cluster. Without a route it is that of a mount.
func (r *bodyReader) bodyLimit(route *wire.Route, cluster *plans.Cluster) bodyLimit {
	if route == nil {
		return bodyLimit{bytes: maxMountBody}
	}
	if !usesBody(route.Op) && !route.Kafka() {
		return bodyLimit{bytes: maxIgnoredBody}
	}
	l := &cluster.Limits
	if l.MaxBodyBytes != nil && l.Mode(plans.LimitBody) == plans.Enforce && *l.MaxBodyBytes < r.cfg.MaxBodyBytes {
		return bodyLimit{bytes: *l.MaxBodyBytes, planned: true}
	}
	return bodyLimit{bytes: r.cfg.MaxBodyBytes}
}

// blocks reports whether the plan allows no body at all.
func (l bodyLimit) blocks() bool { return l.planned && l.bytes <= 0 }

// refuse returns the refusal of a body of which size bytes are declared or read: 403 for a cap of zero, like any other
// limit of zero, and otherwise 413. It names the limit only if that is the plan's.
func (l bodyLimit) refuse(size int64) *wire.Error {
	e := wire.Errorf(wire.PayloadTooLarge, "the request body is larger than %d bytes; split the request", l.bytes)
	if l.blocks() {
		e = wire.Errorf(wire.QuotaExceeded, "the plan allows no request bodies; ask for a higher limit")
	}
	e.Close = true
	if l.planned {
		e.Limit = &wire.Limit{Name: plans.LimitBody, Limit: float64(l.bytes), Used: float64(size), Unit: "bytes"}
	}
	return e
}

// checkDeclaredBody refuses a body by its Content-Encoding and Content-Length, before it is read.
func (r *bodyReader) checkDeclaredBody(rh *fasthttp.RequestHeader, ex *exchange) *wire.Error {
	if !ex.headers.HasBody {
		return nil
	}
	if ex.headers.BadEncoding {
		return &wire.Error{Code: wire.UnsupportedEncoding}
	}
	size := int64(rh.ContentLength()) // negative: chunked
	if limit := r.bodyLimit(ex.route, ex.cluster); size > limit.bytes || limit.blocks() {
		return r.refuseBody(ex, limit, max(size, 0))
	}
	return nil
}

// refuseBody refuses and counts a body of which size bytes are announced or read.
func (r *bodyReader) refuseBody(ex *exchange, limit bodyLimit, size int64) *wire.Error {
	if limit.planned {
		r.gate.BodyOver(ex.cluster)
	}
	return limit.refuse(size)
}

func overloaded(detail string) *wire.Error {
	return &wire.Error{Code: wire.GatewayOverloaded, Detail: detail, RetryAfter: time.Second, Close: true}
}

var errBodyBudget = overloaded("the gateway's memory for request bodies is used up")

// largeBody is the size from which scanning a plain body takes a turn. A compressed body always takes one, because its
// size says nothing about its cost.
const largeBody = 256 << 10

// payload is a request's body and its cost.
type payload struct {
	buffer *capacity.Buffer
	body   []byte // in buffer; nil unless the route uses it
	ask    quota.Ask
}

func (p *payload) release() {
	p.buffer.Release()
	p.buffer, p.body = nil, nil
}

// readPayload fills p, which the caller releases, also after an error.
func (g *Gateway) readPayload(ctx *fasthttp.RequestCtx, c *clientConn, p *payload) (e *wire.Error) {
	ex := &c.ex
	p.buffer, p.ask, e = g.bodies.readAndMeasure(ctx, c)
	if ex.route.GatewayOnly() {
		p.buffer.Own()
	}
	ex.warnOfIgnoredInput(&ctx.Request.Header, p.buffer)
	if p.buffer != nil && usesBody(ex.route.Op) {
		p.body, p.ask.BodyBytes = p.buffer.Bytes, int64(len(p.buffer.Bytes))
	}
	return e
}

// readAndMeasure reads, inflates and scans the body. The caller releases it, also after an error.
func (r *bodyReader) readAndMeasure(ctx *fasthttp.RequestCtx, c *clientConn) (body *capacity.Buffer, ask quota.Ask, e *wire.Error) {
	ex := &c.ex
	r.turns.Seen(ex.cluster.ID, ex.start)
	if body, e = r.readBody(ctx, c); e != nil {
		return nil, ask, e
	}
	if body == nil {
		ask, e = measure(ex, nil)
		return nil, ask, e
	}
	if ex.headers.Gzip || len(body.Bytes) >= largeBody {
		turn := r.turns.Begin(ex.cluster.ID, ex.route.Name(), r.cfg.SlotWait, nil)
		if turn == nil {
			e = overloaded("too many of the cluster's large or compressed bodies are waiting; send fewer at once")
			e.Outcome = wire.OutcomeNone
			return body, ask, e
		}
		defer endBodyTurn(turn, len(body.Bytes), time.Now())
	}
	if ex.headers.Gzip {
		if body, e = r.inflate(ex, body); e != nil {
			return nil, ask, e
		}
	}
	ask, e = measure(ex, body.Bytes)
	return body, ask, e
}

// bodyPasses is what a body costs in all, as a multiple of its scan: the gateway also reads and forwards it, and the broker
// reads, scans and copies it. From hugeBody on, its commit also holds up those of other clusters, which share the write-ahead log.
const (
	bodyPasses     = 4
	hugeBody       = 4 << 20
	hugeBodyPasses = 16
)

// endBodyTurn ends a turn. After a slow scan it ends it later, without delaying the request, to charge for the other passes.
func endBodyTurn(turn *fair.Turn[uuid.UUID], size int, began time.Time) {
	passes := bodyPasses
	if size >= hugeBody {
		passes = hugeBodyPasses
	}
	scan := time.Since(began)
	if total := time.Duration(passes) * scan; total >= fair.SlowAfter {
		time.AfterFunc(total-scan, turn.End)
		return
	}
	turn.End()
}

// readBody reads a body within its size limit, the memory budget and the minimum transfer rate. After an error the rest
// stays unread and the connection closes. The caller inflates and releases the buffer, which is nil without a body.
func (r *bodyReader) readBody(ctx *fasthttp.RequestCtx, c *clientConn) (*capacity.Buffer, *wire.Error) {
	ex := &c.ex
	stream := ctx.RequestBodyStream()
	if stream == nil {
		return nil, nil
	}
	limit := r.bodyLimit(ex.route, ex.cluster)
	declared := int64(ctx.Request.Header.ContentLength()) // -1: chunked
	buf := capacity.NewBuffer(r.budget, ex.load, min(max(declared, capacity.MinBuffer), firstRead))
	if buf == nil {
		return nil, errBodyBudget
	}
	fail := func(e *wire.Error) (*capacity.Buffer, *wire.Error) {
		ex.bytesIn = len(buf.Bytes)
		buf.Release()
		return nil, e
	}
	for {
		if len(buf.Bytes) == cap(buf.Bytes) && !buf.Grow() {
			return fail(errBodyBudget)
		}
		if declared < 0 || declared > prefetched {
			if c.SetReadDeadline(r.bodyDeadline(ex.start, max(declared, int64(len(buf.Bytes))), int64(len(buf.Bytes)))) != nil {
				return fail(edge.Malformed("the request body is incomplete"))
			}
		}
		n, err := stream.Read(buf.Bytes[len(buf.Bytes):cap(buf.Bytes)])
		buf.Bytes = buf.Bytes[:len(buf.Bytes)+n]
		if size := int64(len(buf.Bytes)); size > limit.bytes {
			return fail(r.refuseBody(ex, limit, size))
		}
		switch {
		case err == nil:
		case err == io.EOF && (declared < 0 || int64(len(buf.Bytes)) == declared):
			if len(ctx.Request.Header.PeekTrailerKeys()) > 0 {
				return fail(edge.Malformed("trailers are not accepted"))
			}
			ex.bytesIn = len(buf.Bytes)
			return buf, nil
		case netconn.FramingError(ctx.Conn()) != nil:
			return fail(netconn.FramingError(ctx.Conn()))
		case upstream.IsTimeout(err):
			return fail(&wire.Error{Code: wire.SlowBody, Close: true})
		case isHangUp(err):
			return fail(edge.Malformed("the request body is incomplete"))
		default:
			return fail(edge.Malformed("the request body is malformed"))
		}
	}
}

var gzipReaders = sync.Pool{New: func() any { return new(gzip.Reader) }}

// inflate decompresses a gzip body under the size limit and memory budget of a plain one, and releases compressed.
// The request is billed for the inflated size.
func (r *bodyReader) inflate(ex *exchange, compressed *capacity.Buffer) (*capacity.Buffer, *wire.Error) {
	defer compressed.Release()
	limit := r.bodyLimit(ex.route, ex.cluster)
	buf := capacity.NewBuffer(r.budget, ex.load, capacity.MinBuffer)
	if buf == nil {
		return nil, errBodyBudget
	}
	z := gzipReaders.Get().(*gzip.Reader)
	defer gzipReaders.Put(z)
	err := z.Reset(bytes.NewReader(compressed.Bytes))
	for err == nil {
		if len(buf.Bytes) == cap(buf.Bytes) && !buf.Grow() {
			buf.Release()
			return nil, errBodyBudget
		}
		var n int
		n, err = z.Read(buf.Bytes[len(buf.Bytes):cap(buf.Bytes)])
		buf.Bytes = buf.Bytes[:len(buf.Bytes)+n]
		if size := int64(len(buf.Bytes)); size > limit.bytes {
			buf.Release()
			return nil, r.refuseBody(ex, limit, size)
		}
	}
	if err != io.EOF {
		buf.Release()
		return nil, wire.Errorf(wire.InvalidRequest, "the request body is not valid gzip: %v", err)
	}
	ex.bytesIn = max(ex.bytesIn, len(buf.Bytes))
	return buf, nil
}

// bodyDeadline returns when the next bytes of a body must arrive. The whole body has a time limit, and after a grace
// period its average rate must stay above BodyPace.
func (r *bodyReader) bodyDeadline(start time.Time, size, read int64) time.Time {
	whole := start.Add(r.cfg.BodyTime + time.Duration(size>>20)*time.Second)
	pace := start.Add(r.cfg.BodyGrace + time.Duration(float64(read)/float64(r.cfg.BodyPace)*float64(time.Second)))
	return earliest(whole, pace)
}

// drainBody reads the rest of a small body whose request is refused, so that the connection can be kept. It reports
// whether the body's end was reached in time.
func drainBody(stream io.Reader, limit int) bool {
	if stream == nil {
		return true
	}
	n, err := io.Copy(io.Discard, io.LimitReader(stream, int64(limit)+1))
	return err == nil && n <= int64(limit)
}

// isHangUp reports whether reading from a client ended because the client went away.
func isHangUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed)
}

func earliest(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
