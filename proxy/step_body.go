package proxy

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/klauspost/compress/gzip"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/network/netconn"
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
	// maxIgnoredBody is the size limit of a body that the route does not use.
	maxIgnoredBody = 64 << 10
)

// payload is a request's body and its cost.
type payload struct {
	buffer   *capacity.Buffer
	body     []byte // in buffer; nil unless the route uses it
	quotaReq quota.Request
}

// release returns the body to the memory budget. It may be called again.
func (p *payload) release() {
	p.buffer.Release()
	p.buffer, p.body = nil, nil
}

// readPayload reads and scans the body into p. The caller releases p, also after an error.
func (g *Gateway) readPayload(ctx *fasthttp.RequestCtx, c *clientConn, p *payload) (e *wire.Error) {
	ex := &c.ex
	p.buffer, p.quotaReq, e = g.bodies.readAndMeasure(ctx, c)
	if ex.route.GatewayOnly() {
		p.buffer.Own() // the gateway's own handlers may keep references to it
	}
	mistake := ex.checkIgnoredInput(&ctx.Request.Header, p.buffer) // also after a refusal, which carries warnings too
	if e = cmp.Or(e, mistake); e != nil {
		return e
	}
	if p.buffer != nil && usesBody(ex.route.Op) {
		p.body = p.buffer.Bytes
		p.quotaReq.BodyBytes = int64(len(p.body))
	}
	return nil
}

// bodyReader reads request bodies within their size limits, the memory budget and the minimum transfer rate.
type bodyReader struct {
	cfg    *Config
	budget *capacity.Budget
	turns  *fair.Scheduler[uuid.UUID]
}

// bodyLimit is the size limit of a body.
type bodyLimit struct {
	bytes    int64
	fromPlan bool // otherwise it is the gateway's own
}

// bodyLimit returns the size limit of a route's body for a cluster. Without a route it is that of a mount.
func (r *bodyReader) bodyLimit(route *wire.Route, cluster *plans.Cluster) bodyLimit {
	if route == nil {
		return bodyLimit{bytes: maxMountBody}
	}
	if !usesBody(route.Op) && !route.Kafka() {
		return bodyLimit{bytes: maxIgnoredBody}
	}
	planBytes := cluster.Limits.MaxBodyBytes
	enforced := planBytes != nil && cluster.Limits.Mode(plans.LimitBody) == plans.Enforce
	if enforced && *planBytes < r.cfg.MaxBodyBytes {
		return bodyLimit{bytes: *planBytes, fromPlan: true}
	}
	return bodyLimit{bytes: r.cfg.MaxBodyBytes}
}

// blocks reports whether the plan allows no body at all.
func (l bodyLimit) blocks() bool { return l.fromPlan && l.bytes <= 0 }

// refuse returns the refusal of a body of which size bytes are declared or read: 403 for a limit of zero, as for any other
// limit, and otherwise 413. It names the limit only if that is the plan's.
func (l bodyLimit) refuse(size int64) *wire.Error {
	e := wire.Errorf(wire.PayloadTooLarge, "the request body is larger than %d bytes; split the request", l.bytes)
	if l.blocks() {
		e = wire.Errorf(wire.QuotaExceeded, "the plan allows no request bodies; ask for a higher limit")
	}
	e.Close = true
	if l.fromPlan {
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
	limit := r.bodyLimit(ex.route, ex.cluster)
	if size > limit.bytes || limit.blocks() {
		return limit.refuse(max(size, 0))
	}
	return nil
}

func overloaded(detail string) *wire.Error {
	return &wire.Error{Code: wire.GatewayOverloaded, Detail: detail, RetryAfter: time.Second, Close: true}
}

var errBodyBudget = overloaded("the gateway's memory for request bodies is used up")

// largeBody is the size from which the scan of a plain body is scheduled round-robin among clusters. That of a compressed
// body always is, because its size says nothing about its cost.
const largeBody = 256 << 10

// readAndMeasure reads, inflates and scans the body. The caller releases it, also after an error.
func (r *bodyReader) readAndMeasure(
	ctx *fasthttp.RequestCtx, c *clientConn,
) (body *capacity.Buffer, quotaReq quota.Request, e *wire.Error) {
	ex := &c.ex
	r.turns.Seen(ex.cluster.ID, ex.start)
	body, e = r.readBody(ctx, c)
	if e != nil {
		return nil, quotaReq, e
	}
	c.HangUp.Begin(c.Conn, true)
	if body == nil {
		quotaReq, e = measure(ex, nil)
		return nil, quotaReq, e
	}
	if ex.headers.Gzip || len(body.Bytes) >= largeBody {
		var gone <-chan struct{}
		if ex.route.Cost != wire.CostMixed { // a transaction may acknowledge
			gone = c.withdrawal()
		}
		turn := r.turns.BeginFor(ex.cluster.ID, ex.route.Name(), r.cfg.SlotWait, gone)
		if turn == nil && gone != nil && c.HangUp.Gone() {
			return body, quotaReq, errHungUp
		}
		if turn == nil {
			e = overloaded("too many of the cluster's large or compressed bodies are waiting; send fewer at once")
			e.Outcome = wire.OutcomeNone
			return body, quotaReq, e
		}
		defer endBodyTurn(turn, len(body.Bytes), time.Now())
	}
	if ex.headers.Gzip {
		body, e = r.inflate(ex, body)
		if e != nil {
			return nil, quotaReq, e
		}
	}
	quotaReq, e = measure(ex, body.Bytes)
	return body, quotaReq, e
}

// bodyPasses is the total cost of a body, as a multiple of its scan: the gateway also reads and forwards it, and the broker
// reads, scans and copies it. From hugeBody on, its commit also delays those of other clusters, which share the write-ahead log.
const (
	bodyPasses     = 4
	hugeBody       = 4 << 20
	hugeBodyPasses = 16
)

// endBodyTurn ends the scheduler's turn for a scan. After a slow scan it does so later, without delaying the request, to charge
// the cluster for the other passes.
func endBodyTurn(turn *fair.Turn[uuid.UUID], size int, began time.Time) {
	passes := bodyPasses
	if size >= hugeBody {
		passes = hugeBodyPasses
	}
	scan := time.Since(began)
	total := time.Duration(passes) * scan
	if total >= fair.SlowAfter {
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
	declared := int64(ctx.Request.Header.ContentLength()) // -1: chunked
	initialSize := min(max(declared, capacity.MinBuffer), firstRead)
	buf := capacity.NewBuffer(r.budget, ex.load, initialSize)
	if buf == nil {
		return nil, errBodyBudget
	}
	e := r.fill(ctx, c, buf, stream, declared)
	ex.bytesIn = len(buf.Bytes)
	if e != nil {
		buf.Release()
		return nil, e
	}
	return buf, nil
}

// fill reads stream into buf until the body ends. declared is the Content-Length, or negative for a chunked body.
func (r *bodyReader) fill(ctx *fasthttp.RequestCtx, c *clientConn, buf *capacity.Buffer, stream io.Reader, declared int64) *wire.Error {
	ex := &c.ex
	limit := r.bodyLimit(ex.route, ex.cluster)
	chunked := declared < 0
	var size int64
	for {
		if !ensureSpace(buf) {
			return errBodyBudget
		}
		if chunked || declared > prefetched {
			deadline := r.bodyDeadline(ex.start, max(declared, size), size)
			if err := c.SetReadDeadline(deadline); err != nil {
				return edge.Malformed("the request body is incomplete")
			}
		}
		err := readMore(buf, stream)
		size = int64(len(buf.Bytes))
		if size > limit.bytes {
			return limit.refuse(size)
		}
		if err == nil {
			continue
		}
		complete := err == io.EOF && (chunked || size == declared)
		if !complete {
			return bodyReadError(ctx.Conn(), err)
		}
		if len(ctx.Request.Header.PeekTrailerKeys()) > 0 {
			return edge.Malformed("trailers are not accepted")
		}
		return nil
	}
}

// ensureSpace grows buf if it is full. It reports false if the memory budget does not allow that.
func ensureSpace(buf *capacity.Buffer) bool {
	return len(buf.Bytes) < cap(buf.Bytes) || buf.Grow()
}

// readMore appends one read from src to buf, which must have space.
func readMore(buf *capacity.Buffer, src io.Reader) error {
	size := len(buf.Bytes)
	n, err := src.Read(buf.Bytes[size:cap(buf.Bytes)])
	buf.Bytes = buf.Bytes[:size+n]
	return err
}

// bodyReadError returns the refusal of a body that ended early with err.
func bodyReadError(conn net.Conn, err error) *wire.Error {
	if e := netconn.FramingError(conn); e != nil {
		return e
	}
	switch {
	case upstream.IsTimeout(err):
		return &wire.Error{Code: wire.SlowBody, Close: true}
	case isHangUp(err):
		return edge.Malformed("the request body is incomplete")
	}
	return edge.Malformed("the request body is malformed")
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
		if !ensureSpace(buf) {
			buf.Release()
			return nil, errBodyBudget
		}
		err = readMore(buf, z)
		if size := int64(len(buf.Bytes)); size > limit.bytes {
			buf.Release()
			return nil, limit.refuse(size)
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
	secondPerMiB := time.Duration(size>>20) * time.Second
	totalDeadline := start.Add(r.cfg.BodyTime + secondPerMiB)

	earnedSeconds := float64(read) / float64(r.cfg.BodyPace)
	earned := time.Duration(earnedSeconds * float64(time.Second))
	rateDeadline := start.Add(r.cfg.BodyGrace + earned)
	return earliest(totalDeadline, rateDeadline)
}

// drainBody reads the rest of a small body whose request is refused, so that the connection can be kept. It reports
// whether the body's end was reached in time.
func drainBody(stream io.Reader, limit int) bool {
	if stream == nil {
		return true
	}
	limited := io.LimitReader(stream, int64(limit)+1)
	n, err := io.Copy(io.Discard, limited)
	return err == nil && n <= int64(limit)
}

// isHangUp reports whether reading from a client ended because the client hung up.
func isHangUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed)
}

func earliest(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
