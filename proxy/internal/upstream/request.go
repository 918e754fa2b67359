package upstream

import (
	"net"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/internal/telemetry/tracing"
)

// Progress is how far a request got, which decides whether it can be retried.
type Progress uint8

// Stages of a request.
const (
	Unsent  Progress = iota // nothing was written, so the broker cannot have acted
	Sent                    // some or all was written; nothing was received
	Partial                 // part of the response was received
)

// Do sends a request and reads the response headers. See Send and Request.Wait.
func (b *Broker) Do(head, body []byte, deadline time.Time) (*Response, Progress, error) {
	req, err := b.Send(nil, head, body, time.Now(), deadline)
	if err != nil {
		return nil, Unsent, err
	}
	return req.Wait()
}

// Send writes a request, replacing stale idle connections. call may be nil. An error means that nothing was written.
func (b *Broker) Send(call *Call, head, body []byte, now, deadline time.Time) (*Request, error) {
	req, err := b.dialer.send(&b.conns, b, call, head, body, now, deadline)
	if err != nil {
		b.recordError(Unsent, err)
	}
	return req, err
}

// Request is a request in flight. The caller must finish it with Wait.
type Request struct {
	Broker  *Broker
	call    *Call // nil if the request cannot be canceled
	conn    *conn
	sendErr error // why only a part was sent
	Span    tracing.Span

	client *netconn.HangUp // see PassOn
	hungUp bool            // set by OnHangUp

	deadline time.Time // for the response
	response Response  // stored inline to save an allocation
}

// Wait reads the response headers and updates the broker's health. It returns ErrBrokerDead if probes find the broker
// dead in the meantime.
func (req *Request) Wait() (*Response, Progress, error) {
	resp, progress, err := req.readResponse()
	if err != nil {
		req.Broker.recordError(progress, err)
	} else {
		req.Broker.recordResponse(resp)
	}
	return resp, progress, err
}

// PassOn makes a hang-up of the client close the sending side, until Wait returns. The broker then withdraws what it has not
// begun, and responds either way.
func (req *Request) PassOn(client *netconn.HangUp) {
	req.client = client
	client.Notify(req)
}

// OnHangUp implements netconn.HangUpHandler.
func (req *Request) OnHangUp() { req.hungUp = closeWrite(req.conn.Conn) }

// Adopt gives a request from Response.ReleaseForPoll the call and deadline that Send gives others.
func (req *Request) Adopt(call *Call, deadline time.Time) {
	c := req.conn
	req.call, req.deadline = call, deadline
	c.pool.mu.Lock()
	c.call = call
	c.pool.mu.Unlock()
	_ = c.SetDeadline(deadline) // it fails only on a closed connection, which Wait reports
	call.adopt(c.Conn)
}

// Abort gives the request up, instead of Wait.
func (req *Request) Abort() { _ = req.conn.Close() }

// Park frees the read buffer until Wait. The caller may watch the returned connection but must not read from it.
func (req *Request) Park() net.Conn {
	req.conn.releaseReader()
	return req.conn.Conn
}

// sendProbe uses separate connections, so probes neither occupy request connections nor keep them alive.
func (d *dialer) sendProbe(b *Broker, head []byte, deadline time.Time) (resp *Response, progress Progress, err error) {
	req, err := d.send(&b.probeConns, b, nil, head, nil, time.Now(), deadline)
	if err != nil {
		return nil, Unsent, err
	}
	return req.readResponse()
}

// send writes a request. An error means that nothing was written.
func (d *dialer) send(conns *connPool, b *Broker, call *Call, head, body []byte, now, deadline time.Time) (*Request, error) {
	c, err := d.conn(conns, b.Address, call, now, deadline)
	if err != nil {
		return nil, err
	}
	return c.request(b, call, head, body, now, deadline)
}

// request writes a request on a busy connection. An error means that nothing was written and the connection is given up.
func (c *conn) request(b *Broker, call *Call, head, body []byte, now, deadline time.Time) (_ *Request, err error) {
	if !call.attach(c.Conn) {
		c.pool.put(c, now)
		return nil, call.Err()
	}
	req := &Request{Broker: b, call: call, conn: c, deadline: deadline}
	wrote := false
	if err = c.SetDeadline(deadline); err == nil {
		wrote, err = c.send(head, body)
	}
	if err != nil && !wrote {
		_, _, err = req.finish(nil, Unsent, err)
		return nil, err
	}
	req.sendErr = err
	return req, nil
}

// ReadyWithin waits up to d and reports whether response data arrived or the connection failed.
func (req *Request) ReadyWithin(d time.Duration) bool {
	c := req.conn
	c.acquireReader()
	if now := time.Now(); c.SetReadDeadline(now.Add(min(d, req.deadline.Sub(now)))) != nil {
		return true // it is closed
	}
	_, err := c.br.Peek(1)
	return c.SetReadDeadline(req.deadline) != nil || !IsTimeout(err)
}

// readResponse reads the response headers, waiting until the deadline.
func (req *Request) readResponse() (*Response, Progress, error) {
	// A broker may reject a large body and close early. Prefer its response to the write error.
	if req.sendErr != nil && IsTimeout(req.sendErr) {
		return req.finish(nil, Sent, req.sendErr)
	}
	c := req.conn
	c.acquireReader()
	progress := Sent
	_, err := c.br.Peek(1)
	if err == nil {
		progress = Partial
		resp := fasthttp.AcquireResponse()
		resp.StreamBody = true
		resp.Header.SetNoDefaultContentType(true)
		if err = resp.ReadLimitBody(c.br, 0); err == nil {
			if req.sendErr != nil {
				resp.SetConnectionClose()
			}
			req.response = Response{HTTP: resp, conn: c, broker: req.Broker, Received: time.Now()}
			return req.finish(&req.response, Partial, nil)
		}
		releaseHTTP(resp)
	}
	if req.sendErr != nil {
		err = req.sendErr
	}
	return req.finish(nil, progress, err)
}

// finish detaches the call. If it was canceled, the response is dropped and the cause returned; see Call.Interrupt for
// the exception.
func (req *Request) finish(resp *Response, progress Progress, err error) (*Response, Progress, error) {
	if req.client != nil {
		req.client.Notify(nil)
	}
	readable, cause := req.call.detach()
	switch {
	case (readable || req.hungUp) && resp != nil:
		resp.HTTP.SetConnectionClose()
	case cause != nil:
		if resp != nil {
			resp.Abort()
			resp = nil
		}
		err = cause
	case err != nil && req.conn.wasAborted():
		err = ErrBrokerDead
	}
	if resp == nil {
		_ = req.conn.Close() // it is unusable, and err says why
	}
	return resp, progress, err
}
