package kafka

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/proxy/internal/capacity"
)

// Limits of a connection. docs/reference/kafka-protocol.md lists them.
const (
	loginTime       = 10 * time.Second
	idleTime        = 10 * time.Minute // Kafka's connections.max.idle.ms
	maxLoginFrame   = 32 << 10
	maxControlFrame = 2 << 20 // any request but Produce
	maxClientID     = 100     // longer ones are cut
	// largeFrame is the size from which decoding takes a turn, which also bounds the memory of the decoded form.
	largeFrame = 32 << 10
	// firstRead is how much memory a frame gets before its bytes arrive.
	firstRead = 256 << 10
)

// tlsHandshake is the first byte of TLS. No frame within the limits starts with it.
const tlsHandshake = 0x16

// conn is a client connection. Its requests run one at a time, in order.
type conn struct {
	server  *Server
	session Session
	stream  net.Conn // the session, or TLS over it
	secure  bool     // it may carry a secret
	host    string
	port    int32
	from    kafkawire.Client

	mechanism string // of the handshake under way
	rawToken  bool   // the next frame is a SASL token without a header
	loggedIn  bool

	software  software
	arrivals  arrivals
	sequences sequences
	retries   retries
	fetched   map[[16]byte]string // the names of the topics in the last Fetch, by id
	idleUntil time.Time           // until when a Fetch continues the long poll of the empty one before it

	// Of the current request.
	start   time.Time
	size    int
	queued  time.Duration // how long it may have waited in the socket, behind Produce requests
	retryAt time.Time     // when its last refusal allows a retry; zero if that names no time
	header  []byte        // of its response, starting with room for the size
	ending  error         // closes the connection after the response
	checks  *Checks       // nil unless the credential is restricted and the handler checks topics
	unacked bool          // it has acks=0, so its client need not stay connected

	// Of the current request, if it is a Produce.
	timeout  time.Duration
	reverses bool // its client would resend it after later ones; see kafkapython.go

	// mu guards idle and draining.
	mu             sync.Mutex
	idle, draining bool

	checkedCommits []groupTopic // see checkCommit
}

func (c *conn) run() error {
	done := make(chan struct{})
	defer close(done)
	go c.interruptOnDrain(done)
	loginBy := time.Now().Add(loginTime)
	if err := c.open(loginBy); err != nil {
		return err
	}
	for c.ending == nil {
		deadline := loginBy
		if c.loggedIn {
			deadline = time.Now().Add(idleTime)
		}
		var size [4]byte
		if _, err := c.readIdle(c.stream, size[:], deadline); err != nil {
			return err
		}
		c.start, c.retryAt, c.reverses = time.Now(), time.Time{}, false
		c.queued = c.arrivals.waited(c.start)
		c.size = int(binary.BigEndian.Uint32(size[:]))
		loggedIn := c.loggedIn
		err := c.serveFrame(c.size)
		if loggedIn {
			c.endRequest(err != nil || c.ending != nil)
		}
		if err != nil {
			return err
		}
	}
	return c.ending
}

// endRequest waits as long as the budget of refusals asks for.
func (c *conn) endRequest(closes bool) {
	delay := c.session.EndRequest(c.start, c.size, closes, c.retryAt)
	if c.reverses && !closes {
		delay = min(delay, c.floodPause())
	}
	c.pause(delay)
}

// open starts TLS if the client does, and settles the address under which the client knows this gateway.
func (c *conn) open(deadline time.Time) error {
	first := make([]byte, 1)
	if _, err := c.readIdle(c.session, first, deadline); err != nil {
		return err
	}
	peer := c.session.Peer()
	local, _ := netip.ParseAddrPort(c.session.LocalAddr().String()) // the zero value if it is not TCP
	c.arrivals.input = c.session
	c.stream = &replayed{c.session, io.MultiReader(bytes.NewReader(first), &c.arrivals)}
	c.secure, c.from.Host = peer.HTTPS || peer.Addr.IsLoopback(), "/"+peer.Text
	c.host, c.port = cmp.Or(c.server.Host, local.Addr().Unmap().String()), int32(cmp.Or(c.server.Port, int(local.Port())))
	if first[0] != tlsHandshake {
		return nil
	}
	if c.server.TLS == nil {
		return errors.New("the client starts TLS, but the gateway has no certificate")
	}
	secure := tls.Server(c.stream, c.server.TLS)
	if err := secure.Handshake(); err != nil {
		return fmt.Errorf("TLS handshake: %w", err)
	}
	c.stream, c.secure, c.host = secure, true, cmp.Or(secure.ConnectionState().ServerName, c.host)
	return nil
}

// replayed is a connection whose first byte has been read already.
type replayed struct {
	net.Conn
	input io.Reader
}

func (r *replayed) Read(p []byte) (int, error) { return r.input.Read(p) }

// NetConn returns the connection underneath.
func (r *replayed) NetConn() net.Conn { return r.Conn }

// close lets the client read the last response, although it may have sent further requests. Those are discarded.
func (c *conn) close() {
	c.arrivals.ahead.Release()
	c.session.Finish()
	c.session.LingerOnClose()
	_ = c.stream.Close() // nothing is left to report to
}

// readIdle fills p, unless the gateway drains first.
func (c *conn) readIdle(from io.Reader, p []byte, deadline time.Time) (n int, err error) {
	c.mu.Lock()
	if c.idle = true; c.draining {
		deadline = time.Now()
	}
	err = c.session.SetReadDeadline(deadline)
	c.mu.Unlock()
	if err == nil {
		n, err = io.ReadFull(from, p)
	}
	c.mu.Lock()
	c.idle = false
	c.mu.Unlock()
	return n, err
}

func (c *conn) interruptOnDrain(done <-chan struct{}) {
	select {
	case <-done:
	case <-c.server.Draining:
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.draining = true; c.idle {
			_ = c.session.SetReadDeadline(time.Now()) // it fails only on a closed connection
		}
	}
}

// pause waits for d, or until the gateway drains.
func (c *conn) pause(d time.Duration) {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-c.server.Draining:
		}
	}
}

// gatewayDrains reports whether the gateway has begun to shut down.
func (c *conn) gatewayDrains() bool {
	select {
	case <-c.server.Draining:
		return true
	default:
		return false
	}
}

// serveFrame reads a request of size bytes and responds.
func (c *conn) serveFrame(size int) error {
	defer c.session.Finish()
	if !c.loggedIn && size > maxLoginFrame {
		return fmt.Errorf("a request of %d bytes before login; the limit is %d", size, maxLoginFrame)
	}
	if size > max(c.server.MaxFrameBytes, maxControlFrame) {
		c.reportTooLarge()
		return fmt.Errorf("a request of %d bytes; gateway.max_body_bytes is %d", size, c.server.MaxFrameBytes)
	}
	if !c.loggedIn {
		frame := make([]byte, size)
		if _, err := io.ReadFull(c.stream, frame); err != nil {
			return err
		}
		return c.dispatch(frame)
	}
	buf := c.session.NewBuffer(min(size, firstRead))
	defer buf.Release()
	for buf != nil && len(buf.Bytes) < size {
		if len(buf.Bytes) == cap(buf.Bytes) && !buf.Grow() {
			return errNoMemory
		}
		if err := c.session.SetReadDeadline(c.session.BodyDeadline(c.start, int64(size), int64(len(buf.Bytes)))); err != nil {
			return err
		}
		n, err := c.stream.Read(buf.Bytes[len(buf.Bytes):min(size, cap(buf.Bytes))])
		if buf.Bytes = buf.Bytes[:len(buf.Bytes)+n]; err != nil && len(buf.Bytes) < size {
			return err
		}
	}
	if buf == nil {
		return errNoMemory
	}
	return c.dispatch(buf.Bytes)
}

// dispatch decodes a request and runs its handler. A request that cannot be understood ends the connection, because its
// response has no known form.
func (c *conn) dispatch(frame []byte) error {
	if c.rawToken {
		return c.loginWithRawToken(frame)
	}
	r := kbin.Reader{Src: frame}
	key, version, correlation, clientID := kmsg.Key(r.Int16()), r.Int16(), r.Int32(), r.NullableString()
	if !r.Ok() {
		return errors.New("malformed request header")
	}
	first := c.header == nil
	if c.header = kbin.AppendInt32(append(c.header[:0], 0, 0, 0, 0), correlation); clientID != nil && c.from.ID == "" {
		c.from.ID = printable(*clientID)
	}
	a, known := apis[key]
	switch {
	case key == kmsg.ApiVersions && version > a.max: // the client tries again with a version from this list
		return c.respond(supportedVersions(kerr.UnsupportedVersion.Code), 0)
	case !known || version < a.min || version > a.max:
		return fmt.Errorf("unsupported request %s (key %d), version %d", key.Name(), key, version)
	case !c.loggedIn && key != kmsg.ApiVersions && key != kmsg.SASLHandshake && key != kmsg.SASLAuthenticate:
		return fmt.Errorf("%s before login: the client must use SASL", key.Name())
	case key != kmsg.Produce && len(frame) > maxControlFrame:
		return fmt.Errorf("%s of %d bytes; the limit is %d", key.Name(), len(frame), maxControlFrame)
	}
	req := key.Request()
	if req.SetVersion(version); req.IsFlexible() {
		for n := r.Uvarint(); n > 0 && r.Ok(); n-- { // the header's tagged fields
			r.Uvarint()
			r.Span(int(r.Uvarint()))
		}
		if key != kmsg.ApiVersions {
			c.header = append(c.header, 0)
		}
	}
	if err := c.decode(req, &r); err != nil {
		return fmt.Errorf("%s: %w", key.Name(), err)
	}
	c.software.observe(req, correlation, first)
	c.checks = c.session.BeginRequest(slices.Contains(checkedAPIs, key))
	if resp := a.handle(c, req); resp != nil {
		return c.respond(resp, version)
	}
	return nil
}

func (c *conn) decode(req kmsg.Request, r *kbin.Reader) (err error) {
	if kmsg.Key(req.Key()) == kmsg.Produce {
		if err := checkProduceCounts(req.GetVersion(), r.Src); err != nil {
			return err
		}
	}
	read := func() {
		if err = cmp.Or(r.Complete(), req.ReadFrom(r.Src)); err == nil {
			err = checkCounts(req)
		}
	}
	if len(r.Src) < largeFrame || !c.loggedIn {
		read()
	} else if !c.session.InTurn(read) {
		return errors.New("too many of the cluster's large requests are waiting")
	}
	return err
}

// printable makes a client id fit for logs and member ids.
func printable(id string) string {
	return strings.Map(func(r rune) rune {
		if r < 0x20 || r == 0x7f {
			return '?'
		}
		return r
	}, strings.ToValidUTF8(id[:min(len(id), maxClientID)], "?"))
}

func (c *conn) respond(resp kmsg.Response, version int16) error {
	resp.SetVersion(version)
	out := resp.AppendTo(bytes.Clone(c.header))
	if out == nil {
		return errors.New("cannot encode the response: it has a string of more than 32,767 bytes")
	}
	binary.BigEndian.PutUint32(out, uint32(len(out)-4))
	_, err := c.stream.Write(out)
	return err
}

// relay passes on a broker's response, which is in Kafka's encoding already. A long one is streamed.
func (c *conn) relay(resp *fasthttp.Response) {
	room := capacity.Borrow(64 << 10)
	defer capacity.Return(room)
	body, size := resp.BodyStream(), resp.Header.ContentLength()
	if body == nil {
		body, size = bytes.NewReader(resp.Body()), len(resp.Body())
	}
	binary.BigEndian.PutUint32(c.header, uint32(len(c.header)-4+size))
	input := io.MultiReader(bytes.NewReader(c.header), body)
	for left := len(c.header) + size; left > 0 && c.ending == nil; {
		piece := (*room)[:min(left, len(*room))]
		if _, c.ending = io.ReadFull(input, piece); c.ending == nil {
			_, c.ending = c.stream.Write(piece)
		}
		left -= len(piece)
	}
}
