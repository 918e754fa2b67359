package worker

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/client"
)

const (
	connectTimeout = 10 * time.Second
	probeInterval  = 500 * time.Millisecond
	// probeHold is how long a probe's connection must stay open. A port forwarder, such as Docker's, accepts a connection and
	// closes it at once while nothing listens behind it.
	probeHold          = 100 * time.Millisecond
	maxResponseHeaders = 256 << 10

	// A job that may have crashed the application is released only once, so a worker remembers up to maxUnanswered such jobs. A
	// worker that restarts with its application forgets them, so it also releases none after attempt maxReleasedAttempt.
	maxUnanswered      = 10_000
	maxReleasedAttempt = 20
)

// Dial opens a TCP connection.
type Dial func(ctx context.Context, network, address string) (net.Conn, error)

// EndpointOptions are the settings of NewEndpoint.
type EndpointOptions struct {
	URL    *url.URL
	Header http.Header // added to each POST
	Expect int         // the only status that completes a job; 0: 204
	Dial   Dial
	Log    *slog.Logger
}

type endpoint struct {
	EndpointOptions
	outage        outage
	statusAgreed  atomic.Bool  // the user has named Expect, or the endpoint has responded with it
	postponements atomic.Int64 // since the last other response
	busyWarning   sync.Once

	// Neither follows redirects, uses a proxy or limits the time of a response.
	pooled, unpooled *http.Transport

	mu         sync.Mutex
	unanswered map[string]bool // by message id
}

// attempt is a job, and what the worker knew when it posted it.
type attempt struct {
	*client.Message
	releasable   bool // the job may go back without using a retry, even if it could have crashed the application
	duringOutage bool // the application seemed to be down already
}

// NewEndpoint returns a Handler that posts each job to a URL.
func NewEndpoint(o EndpointOptions) Handler {
	e := &endpoint{EndpointOptions: o, unanswered: map[string]bool{}}
	e.statusAgreed.Store(o.Expect != 0)
	e.Expect = cmp.Or(o.Expect, http.StatusNoContent)
	e.pooled = &http.Transport{
		DialContext: e.connect, DialTLSContext: e.connect, DisableCompression: true, MaxResponseHeaderBytes: maxResponseHeaders,
		MaxIdleConnsPerHost: 1024, IdleConnTimeout: 30 * time.Second,
	}
	e.unpooled = e.pooled.Clone()
	e.unpooled.DisableKeepAlives = true
	return e
}

// connect includes the TLS handshake, so that a probe fails whenever a job could not be sent.
func (e *endpoint) connect(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := e.Dial(ctx, network, address)
	if err != nil || e.URL.Scheme == "http" {
		return conn, err
	}
	secure := tls.Client(conn, &tls.Config{ServerName: e.URL.Hostname()})
	if err := secure.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, err
	}
	return secure, nil
}

// probe checks that the endpoint accepts connections. It sends no request.
func (e *endpoint) probe(ctx context.Context) error {
	conn, err := e.connect(ctx, "tcp", net.JoinHostPort(e.URL.Hostname(), cmp.Or(e.URL.Port(), e.URL.Scheme)))
	if err != nil {
		return err
	}
	defer conn.Close()
	if err = conn.SetReadDeadline(time.Now().Add(probeHold)); err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		return nil
	}
	return fmt.Errorf("connection closed before a request: %w", err)
}

func (e *endpoint) await(ctx context.Context, cause error) error {
	if errors.Is(cause, errWrongSuccess) {
		return cause
	}
	if errors.Is(cause, errUnavailable) {
		e.awaitApplication(ctx)
		return context.Cause(ctx)
	}
	if cause == nil {
		cause = e.probe(ctx)
	}
	if cause != nil && ctx.Err() == nil {
		e.Log.Warn("cannot reach the endpoint; taking no jobs until it accepts connections", "host", e.URL.Host, "error", cause)
	}
	for cause != nil && ctx.Err() == nil {
		select {
		case <-time.After(probeInterval):
			cause = e.probe(ctx)
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

func (e *endpoint) run(ctx context.Context, m *client.Message, pause func(error)) error {
	var connected, reused, responded atomic.Bool
	req, err := e.request(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn:              func(string) { connected.Store(false) }, // the transport starts again if it could write nothing
		GotConn:              func(c httptrace.GotConnInfo) { connected.Store(true); reused.Store(c.Reused) },
		GotFirstResponseByte: func() { responded.Store(true) },
	}), m)
	if err != nil {
		return err
	}
	// A connection that the application closes just as we send looks like a crash of the job. So a job is released after its
	// first missing response, and later attempts avoid the doubt with a new connection.
	a, transport := e.newAttempt(m), e.unpooled
	if a.releasable {
		transport = e.pooled
	}
	resp, err := transport.RoundTrip(req)
	switch {
	case err == nil:
		return e.handleResponse(ctx, a, resp, pause)
	case !connected.Load():
		if !errors.Is(ctx.Err(), context.Canceled) {
			pause(err)
		}
		return errGiveBack
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case responded.Load():
		return fmt.Errorf("invalid response: %w", err)
	}
	e.rememberUnanswered(m)
	down := e.probe(ctx)
	if down != nil && ctx.Err() == nil {
		pause(down)
	}
	// A server that stops closes the connections that it has just accepted. A reset instead of EOF means unread data.
	if a.releasable && (reused.Load() || down != nil || !errors.Is(err, io.EOF)) {
		return errGiveBack
	}
	return fmt.Errorf("no response: %w", err)
}

func (e *endpoint) newAttempt(m *client.Message) attempt {
	since := e.outage.start()
	e.mu.Lock()
	defer e.mu.Unlock()
	releasable := !e.unanswered[m.ID] && m.DeliveryAttempt <= maxReleasedAttempt
	return attempt{Message: m, releasable: releasable, duringOutage: !since.IsZero()}
}

// handleResponse returns the job's result, or releases the job if the response did not come from its handler.
func (e *endpoint) handleResponse(ctx context.Context, a attempt, resp *http.Response, pause func(error)) error {
	result := e.result(resp)
	if err := e.checkSuccessStatus(resp.StatusCode); err != nil {
		pause(err)
		return client.Snooze(laterDelay) // so that a restarted worker tries other jobs first
	}
	if result == nil && a.duringOutage {
		e.completedDuringOutage(ctx)
	}
	if !suggestsOutage(resp) {
		return result
	}
	return cmp.Or(e.releaseIfOutage(ctx, a, resp.StatusCode, pause), result)
}

func (e *endpoint) rememberUnanswered(m *client.Message) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.unanswered) == maxUnanswered {
		clear(e.unanswered)
	}
	e.unanswered[m.ID] = true
}

func (e *endpoint) request(ctx context.Context, m *client.Message) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.URL.String(), bytes.NewReader(m.Data))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "queenctl")
	maps.Copy(req.Header, e.Header)
	req.Host = cmp.Or(e.Header.Get("Host"), req.Host)
	for _, f := range fieldsOf(m) {
		// Without a plus sign, the decoders for forms and for paths give the same text.
		req.Header.Set(f.header, strings.ReplaceAll(url.QueryEscape(f.value), "+", "%20"))
	}
	return req, nil
}
