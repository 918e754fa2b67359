package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"go.opentelemetry.io/otel/propagation"

	"github.com/queengate/queengate/wire"
)

// call is one use of the API, sent as often as it takes.
type call struct {
	method string
	path   string // escaped, with the query
	body   any    // marshalled once, unless it is an encodedBody; nil sends none

	// repeatable says that carrying it out twice is harmless, so that it may be repeated after an unknown outcome.
	repeatable bool

	// writes lists what the call overwrites; see writeOrder.
	writes []resource

	// repeatUntil makes a call repeatable before this time.
	repeatUntil time.Time

	// wait is how long the server may hold the request back; then refusals are waited out for as long as they last.
	wait time.Duration

	// hold is added to the timeout of a request that waits for messages, but does not wait out refusals without end.
	hold time.Duration

	// leaseSlot marks an ack or a renewal, which must not wait behind other calls.
	leaseSlot bool

	// onOverdue is set if the response may carry or renew leases. An attempt that exceeds timeoutOf then calls it, gives up its slot
	// and goes on until the client's timeout.
	onOverdue func()

	// lostPops is set for a consumer's pop. It gets the id of each attempt that may have leased messages without delivering them.
	lostPops *lostPops
}

func (k *call) mayRepeat() bool { return k.repeatable || time.Now().Before(k.repeatUntil) }

var errTooLateToRepeat = errors.New("a response was lost, and it is too late to repeat the request safely")

// reply is a success.
type reply struct {
	status int
	header http.Header
	body   []byte
	// unsure says that an earlier attempt of the same call may have been carried out.
	unsure bool
	sentAt time.Time // of the last attempt
}

// do carries out a call under the policy of the client.
func (c *Client) do(ctx context.Context, k *call) (*reply, error) {
	body, encoded := k.body.(encodedBody)
	if k.body != nil && !encoded {
		var err error
		if body, err = marshal(k.body); err != nil {
			return nil, err
		}
	}
	done, e := c.awaitEarlierWrites(ctx, k.writes)
	if e != nil {
		return nil, e
	}
	defer done()
	unsure, lateAck := false, c.isLateAck(k)
	var faults, refusals streak
	key := credential{source: c.tokens, value: c.key}
	ofConsumer := k.lostPops != nil || c.lease.length > 0
	for attempts := 1; ; attempts++ {
		r, at, e := c.attemptInSlot(ctx, k, body, &key, unsure)
		if e == nil {
			key.accepted()
			c.endpoints.answered(at)
			r.unsure = unsure
			return r, nil
		}
		e.Attempts = cmp.Or(e.Attempts, attempts) // a 401 comes a second time if there is no other token to send
		c.noteFailure(e)
		if unsure = unsure || e.Outcome != wire.OutcomeNone; unsure {
			e.Outcome = wire.OutcomeUnknown
		}
		if ctx.Err() != nil || errors.Is(e, errNoSlot) || errors.Is(e, errTooLateToRepeat) || errors.Is(e, errCallerLeft) {
			return nil, e
		}
		var pause time.Duration
		switch {
		case key.shouldRenew(e):
			continue
		case ofConsumer && key.waitOutRefusal(ctx, e, c.log()):
			continue
		case e.Status == http.StatusTooManyRequests:
			// The URL works; the same plan holds at every other.
			refusals.add()
			faults = streak{}
			patient := k.wait > 0 || e.RetryAfter < c.leaseLeft()
			if !patient && (c.retry.givesUpThrottled(refusals) || c.retry.tooLong(e.RetryAfter)) {
				return nil, e
			}
			if pause = spread(e.RetryAfter); e.RetryAfter == 0 {
				pause = c.retry.pause(refusals.count)
			}
			if c.waitOut != nil {
				if !c.waitOut(ctx, e, pause) {
					return nil, e
				}
				continue
			}
		case e.Temporary():
			other := c.endpoints.failed(at)
			faults.add()
			_, untrusted := errors.AsType[*tls.CertificateVerificationError](e) // waiting does not fix that
			spent := c.retry.givesUp(faults, k.method == http.MethodGet || untrusted) || lateAck && c.lease.polling.Err() != nil
			if unsure && !k.mayRepeat() || spent && c.retryLeft(k, e) <= 0 {
				return nil, e
			}
			if other {
				continue
			}
			if c.retry.tooLong(e.RetryAfter) && c.retryLeft(k, e) <= 0 {
				return nil, e
			}
			pause = c.pauseAfter(faults.count, e)
		default:
			return nil, e
		}
		if refusals.count > 1 && limitIs(e, "parked") {
			c.warnOfPollSlots(ctx, e)
		} else {
			c.logRetry(ctx, attempts, pause, e)
		}
		if !sleep(ctx, pause) {
			return nil, e
		}
	}
}

// logRetry logs every tenth retry of a call as a warning, and the others at debug level. An outage fails the
// requests of all leases at once, so those share one warning in 30 seconds.
func (c *Client) logRetry(ctx context.Context, attempts int, pause time.Duration, err error) {
	level := slog.LevelDebug
	if leased := c.lease.length > 0; leased && c.leaseRetryLogged.tryStart(30*time.Second) || !leased && attempts%10 == 0 {
		level = slog.LevelWarn
	}
	c.log().Log(ctx, level, "queengate: request failed; will retry", "attempts", attempts, "pause", pause, "error", err)
}

// warnOfPollSlots logs that polls keep being refused, about once a minute.
func (c *Client) warnOfPollSlots(ctx context.Context, refusal *Error) {
	if c.slotsWarned.tryStart(time.Minute) {
		c.log().WarnContext(ctx, "queengate: all long-poll slots of the plan are taken, so messages may be delayed; "+
			"run fewer consumers with more workers each, or raise max_parked_pops", "error", refusal)
	}
}

// answerGrace is the least time that a pop gets beyond its wait.
const answerGrace = 5 * time.Second

// minLeaseTimeout keeps a very short lease from aborting requests that are merely slow.
const minLeaseTimeout = 2 * time.Second

// timeoutOf returns the time that one attempt of k may take.
func (c *Client) timeoutOf(k *call) time.Duration {
	switch {
	case k.wait > 0:
		return k.wait + max(answerGrace, c.timeout)
	case k.leaseSlot && c.lease.length > 0:
		return min(c.timeout, max(c.lease.length/3, minLeaseTimeout))
	}
	return c.timeout + k.hold
}

// dropConnections makes later requests use new connections. After one of sender's has gone silent, the others may have too.
func (c *Client) dropConnections(sender *http.Client) {
	if c.poolTemplate != nil { // an HTTP/2 connection with an open poll is never idle, so it takes a new pool
		fresh := *sender
		fresh.Transport = c.poolTemplate.Clone()
		c.http.CompareAndSwap(sender, &fresh)
	}
	sender.CloseIdleConnections()
}

// attemptInSlot waits for a slot, unless k is a poll, and sends one request to the URL with the returned index. unsure
// says that an earlier attempt may have been carried out.
func (c *Client) attemptInSlot(ctx context.Context, k *call, body []byte, key *credential, unsure bool) (r *reply, at int, e *Error) {
	at = c.endpoints.pick()
	if k.wait <= 0 && k.hold <= 0 {
		s := &c.generalSlots
		if k.leaseSlot {
			s = &c.leaseSlots
		}
		if !s.tryAcquire() {
			if err := s.acquire(ctx, c.timeoutOf(k)); err != nil {
				return nil, at, &Error{Outcome: wire.OutcomeNone, cause: err}
			}
			at = c.endpoints.pick() // the URL may have failed meanwhile
		}
		var overdue *time.Timer
		if limit := c.timeoutOf(k); k.onOverdue != nil && limit < c.timeout {
			sender, endpoint := c.http.Load(), at
			overdue = time.AfterFunc(limit, func() {
				c.dropConnections(sender)
				c.endpoints.failed(endpoint)
				s.release(false)
				k.onOverdue()
			})
		}
		defer func() {
			if overdue == nil || overdue.Stop() {
				s.release(e == nil || e.Status > 0 && e.Status < 500)
			}
		}()
	}
	if unsure && !k.mayRepeat() { // the pause or the wait for a slot has taken too long
		return nil, at, &Error{Outcome: wire.OutcomeNone, cause: errTooLateToRepeat}
	}
	popID := k.lostPops.newID()
	r, e = c.attempt(ctx, c.endpoints.urls[at], k, body, key, popID, unsure)
	if popID != uuid.Nil && mayHaveLeased(r, e) {
		k.lostPops.add(popID)
	}
	return r, at, e
}

// attempt sends one request. Only this function talks HTTP.
func (c *Client) attempt(
	ctx context.Context, base string, k *call, body []byte, key *credential, popID uuid.UUID, unsure bool,
) (*reply, *Error) {
	limit, sentAt := c.timeoutOf(k), time.Now()
	if k.onOverdue != nil {
		limit = c.timeout
	}
	within, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("nothing came within %s: %w", limit, context.DeadlineExceeded))
	defer cancel()

	// Before there is a connection, nothing can have been sent. Transports that do not trace tell nothing.
	var asked, connected atomic.Bool
	traced := httptrace.WithClientTrace(within, &httptrace.ClientTrace{
		GetConn: func(string) { asked.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { connected.Store(true) },
	})
	if popID != uuid.Nil {
		traced = endOnRepeat(traced)
	}
	var rd io.Reader
	if body != nil {
		rd = bytes.NewReader(body)
	}
	req, err := http.NewRequestWithContext(traced, k.method, base+k.path, rd)
	if err != nil {
		return nil, &Error{Outcome: wire.OutcomeNone, cause: err}
	}
	if !k.repeatable && body == nil {
		// On its own net/http repeats what fails on a kept connection: a request with a body if nothing of it was written, a
		// GET even after it was sent. But not one that has a body it cannot rewind, be it empty.
		req.Body = io.NopCloser(strings.NewReader(""))
	}
	keyFailure := key.next(within)
	if !unsure && callerLeft(ctx) { // also during the waits for a slot and a token
		return nil, &Error{Outcome: wire.OutcomeNone, cause: errCallerLeft}
	}
	if keyFailure != nil {
		return nil, keyFailure
	}
	if key.value != "" {
		req.Header.Set("Authorization", "Bearer "+key.value)
	}
	if c.cluster != "" {
		req.Header.Set(wire.HeaderActCluster, c.cluster)
	}
	if c.propagator != nil {
		c.propagator.Inject(ctx, propagation.HeaderCarrier(req.Header))
	}
	req.Header.Set("User-Agent", c.userAgent)
	req.Header.Set("Accept", "application/json")
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	if popID != uuid.Nil {
		req.Header.Set(wire.HeaderPopID, popID.String())
	}
	if c.host != "" {
		req.Host = c.host
	}

	sender := c.http.Load()
	broken := func(err error) *Error {
		e := &Error{Outcome: wire.OutcomeUnknown, cause: err, network: true}
		if asked.Load() && !connected.Load() {
			e.Outcome = wire.OutcomeNone
		}
		if within.Err() != nil {
			e.cause = context.Cause(within)
			if ctx.Err() == nil {
				c.dropConnections(sender)
			}
		}
		return e
	}
	resp, err := sender.Do(req)
	if err != nil {
		var u *url.Error
		if errors.As(err, &u) {
			err = u.Err // the URL is of no interest to the caller, and the same every time
		}
		return nil, broken(err)
	}
	defer resp.Body.Close()
	c.reportWarnings(ctx, base, resp.Header)
	const maxReserved = 8 << 20 // above the size of a large pop, for which a growing buffer would be copied several times
	whole := bytes.NewBuffer(make([]byte, 0, min(max(resp.ContentLength, 0), maxReserved)+bytes.MinRead))
	_, err = whole.ReadFrom(resp.Body)
	text := whole.Bytes()
	if resp.StatusCode < 200 || resp.StatusCode > 299 {
		// A refusal counts by its status, even if its text did not come whole.
		e := refusal(base, resp.StatusCode, resp.Header, text)
		e.outage = err == nil && c.urlWorks.Load() && e.fromProxy()
		return nil, e
	}
	if err != nil {
		return nil, broken(fmt.Errorf("incomplete response: %w", err))
	}
	c.urlWorks.Store(true)
	r := &reply{status: resp.StatusCode, header: resp.Header, body: text, sentAt: sentAt}
	if e := r.degraded(); e != nil && k.wait <= 0 {
		return nil, e
	}
	return r, nil
}

// degraded returns an error if r is the empty response that a gateway gives to a pop during an outage.
func (r *reply) degraded() *Error {
	if r.header.Get(wire.HeaderDegraded) == "" {
		return nil
	}
	message := "degraded"
	if reason := r.header.Get(wire.HeaderDegradedReason); reason != "" {
		message += " (" + reason + ")"
	}
	return &Error{Status: r.status, Message: message, RequestID: r.header.Get(wire.HeaderRequestID), Outcome: wire.OutcomeUnknown, cause: ErrDegraded}
}

// ask carries out a call and decodes its answer into out.
func (c *Client) ask(ctx context.Context, k *call, out any) (*reply, error) {
	r, err := c.do(ctx, k)
	if err != nil {
		return nil, err
	}
	if err := r.decode(out); err != nil {
		return nil, err
	}
	return r, nil
}

// decode reads the body into out. An answer that cannot be read may well have been a success.
func (r *reply) decode(out any) error {
	if err := json.Unmarshal(r.body, out); err != nil {
		return r.strange(fmt.Errorf("cannot parse the response: %w", err))
	}
	return nil
}

// strange is an answer that says success and does not make sense.
func (r *reply) strange(err error) *Error {
	return &Error{
		Status: r.status, Message: "not a response of the queue API", RequestID: r.header.Get(wire.HeaderRequestID),
		Outcome: wire.OutcomeUnknown, cause: err,
	}
}

// marshal is json.Marshal without escapes for HTML, which only make bodies larger.
func marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return nil, err
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), nil
}
