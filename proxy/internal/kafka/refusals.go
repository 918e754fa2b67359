package kafka

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

const (
	// controlDelay is how long a request without a timeout of its own may wait for a rate, or for the end of an outage.
	controlDelay = 5 * time.Second
	maxThrottle  = 30 * time.Second
	// refusalPause slows clients that repeat a refused request at once.
	refusalPause = 250 * time.Millisecond
	// outagePause is the time between the gateway's own attempts during an outage.
	outagePause = 500 * time.Millisecond
)

// refusal is an error of the gateway or a broker.
type refusal struct {
	*wire.Error
	requestID string
	limit     string // the name of the plan's limit, if one has refused the call
}

// refusalOf returns the error in a response, or nil.
func refusalOf(resp *fasthttp.Response) *refusal {
	if resp.StatusCode() == fasthttp.StatusOK {
		return nil
	}
	var body struct {
		Error        string
		Code         wire.Code
		RequestID    string `json:"request_id"`
		RetryAfterMs int64  `json:"retry_after_ms"`
		Outcome      wire.Outcome
		Limit        struct{ Name string }
	}
	if json.Unmarshal(resp.Body(), &body) != nil || body.Code == "" {
		return &refusal{Error: &wire.Error{Code: wire.BadGateway, Outcome: wire.OutcomeUnknown}}
	}
	e := &wire.Error{Code: body.Code, Detail: body.Error, Outcome: body.Outcome, RetryAfter: time.Duration(body.RetryAfterMs) * time.Millisecond}
	if e.Code.Text() == "" { // of a newer broker
		e.Code = wire.Internal
	}
	return &refusal{e, body.RequestID, body.Limit.Name}
}

// message returns the text for a response's error_message; nil for nil.
func (r *refusal) message() *string {
	if r == nil {
		return nil
	}
	return new(fmt.Sprintf("%s (%s, request %s)", r.Text(), r.Code, r.requestID))
}

// throttle returns the throttle_time_ms of a refusal after which the connection has paused for a while: the wait that is still
// ahead (KIP-219).
func (r *refusal) throttle(paused time.Duration) int32 {
	if r.Code != wire.RateLimited {
		return 0
	}
	return throttleMillis(r.RetryAfter - paused)
}

func throttleMillis(d time.Duration) int32 { return int32(min(max(0, d), maxThrottle).Milliseconds()) }

// do runs a call. A credential that is no longer valid ends the connection, so that the client logs in again.
func (c *conn) do(call *Call) (*fasthttp.Response, *refusal) {
	call.MaxDelay = cmp.Or(call.MaxDelay, controlDelay)
	for {
		resp, _ := c.session.Do(call)
		if r := c.check(resp); !c.awaitRecovery(r, c.start.Add(controlDelay)) {
			return resp, r
		}
		if call.Cost.Wait {
			call.Cost.Deadline = time.Now().Add(call.Hold)
		}
	}
}

// awaitRecovery pauses and reports true if a call should be repeated: an outage has refused it without effect, and there is time
// before the deadline. Some clients give up after three quick retries, which is sooner than a broker restarts. r may be nil.
func (c *conn) awaitRecovery(r *refusal, deadline time.Time) bool {
	if r == nil || !slices.Contains(outages, r.Code) || r.Outcome == wire.OutcomeUnknown || c.ending != nil || time.Until(deadline) < outagePause {
		return false
	}
	return c.wait(outagePause)
}

// wait pauses after a refusal, and reports whether the call may then be tried again.
func (c *conn) wait(d time.Duration) bool {
	c.pause(d)
	c.endIfClientGone()
	again := c.ending == nil && !c.gatewayDrains()
	if again || c.ending == io.EOF {
		c.session.DropRefusal()
	}
	return again
}

// endIfClientGone ends the connection of a client that has hung up, with the requests that are still unread. The client sends them
// again, without idempotence or under a new epoch, so deduplication could not match them.
func (c *conn) endIfClientGone() {
	if !c.unacked && netconn.HungUp(c.session) {
		c.ending = io.EOF
	}
}

var outages = []wire.Code{wire.BadGateway, wire.BrokerUnavailable, wire.DatabaseUnavailable, wire.Draining, wire.ClusterMoving}

func (c *conn) check(resp *fasthttp.Response) *refusal {
	r := refusalOf(resp)
	if c.retryAt = (time.Time{}); r != nil && r.RetryAfter > 0 {
		c.retryAt = time.Now().Add(r.RetryAfter)
	}
	switch {
	case r == nil:
	case r.Code.Status() == fasthttp.StatusUnauthorized || r.Code == wire.AuthThrottled:
		c.ending = r.Error
		r.Error = &wire.Error{Code: wire.BrokerUnavailable, Detail: r.Text()} // with a fresh token, a retry succeeds
	case resp.StatusCode() == fasthttp.StatusNoContent, r.Detail == netconn.ErrWithdrawn.Detail: // the client has hung up
		c.ending = io.EOF
	}
	return r
}

// doJSON runs a call with a JSON body, and decodes the response into result unless that is nil.
func (c *conn) doJSON(call *Call, body, result any) *refusal {
	call.Body, _ = json.Marshal(body) // plain structs and strings
	resp, r := c.do(call)
	if r == nil && result != nil {
		r = decodeJSON(resp, result)
	}
	return r
}

func decodeJSON(resp *fasthttp.Response, result any) *refusal {
	if err := json.Unmarshal(resp.Body(), result); err != nil {
		return brokenResponse(err)
	}
	return nil
}

func brokenResponse(err error) *refusal {
	e := wire.Wrap(wire.BadGateway, err)
	e.Outcome = wire.OutcomeUnknown
	return &refusal{Error: e}
}

// topicError returns the code for a refused read of topics.
func (r *refusal) topicError() int16 {
	return r.choose(kerr.LeaderNotAvailable, kerr.TopicAuthorizationFailed)
}

// groupError returns the code for a refused administrative request about a group.
func (r *refusal) groupError() int16 {
	if r.Code == wire.RateLimited {
		return kerr.CoordinatorLoadInProgress.Code
	}
	return r.choose(kerr.CoordinatorNotAvailable, kerr.GroupAuthorizationFailed)
}

func (r *refusal) choose(temporary, denied *kerr.Error) int16 {
	switch {
	case kafkawire.Temporary(r.Error):
		return temporary.Code
	case kafkawire.Denied(r.Error):
		return denied.Code
	case r.Code.Status() == fasthttp.StatusForbidden:
		return kerr.PolicyViolation.Code
	}
	return kerr.InvalidRequest.Code
}

// errorFor returns the code for a refused request. Whether Kafka calls a code retriable is not enough: for each request, the Java
// client recovers only from a fixed list of codes, and its poll throws on any other.
func (r *refusal) errorFor(key kmsg.Key) int16 {
	limited := r.Code == wire.RateLimited
	switch key {
	case kmsg.Fetch:
		switch {
		case limited:
			return 0
		case kafkawire.Temporary(r.Error):
			return kerr.NotLeaderForPartition.Code
		case kafkawire.Denied(r.Error) || r.Code.Status() == fasthttp.StatusForbidden:
			return kerr.TopicAuthorizationFailed.Code
		}
		return kerr.UnknownServerError.Code
	case kmsg.ListOffsets, kmsg.OffsetForLeaderEpoch:
		return r.choose(kerr.NotLeaderForPartition, kerr.TopicAuthorizationFailed)
	case kmsg.JoinGroup, kmsg.OffsetCommit, kmsg.OffsetFetch:
		if limited {
			return kerr.CoordinatorLoadInProgress.Code
		}
		fallthrough
	case kmsg.SyncGroup, kmsg.Heartbeat, kmsg.LeaveGroup:
		return r.choose(kerr.NotCoordinator, kerr.GroupAuthorizationFailed)
	}
	return r.groupError()
}

// refuse returns the response to a refused request that a broker would have answered in Kafka's encoding.
func (c *conn) refuse(req kmsg.Request, r *refusal) kmsg.Response {
	c.pause(refusalPause)
	resp := kafkawire.Failed(req, r.errorFor(kmsg.Key(req.Key())))
	resp.(kmsg.SetThrottleResponse).SetThrottle(r.throttle(refusalPause))
	return resp
}
