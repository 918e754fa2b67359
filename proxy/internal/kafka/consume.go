package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/kafkawire"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// fetch is charged as an HTTP fetch is: a parked slot while it waits, and its records as deliveries.
func (c *conn) fetch(req *kmsg.FetchRequest) kmsg.Response {
	if req.SessionID != 0 {
		return &kmsg.FetchResponse{ErrorCode: kerr.FetchSessionIDNotFound.Code}
	}
	req.ForgottenTopics = nil
	wait := min(time.Duration(req.MaxWaitMillis)*time.Millisecond, wire.MaxFetchWait)
	call := &Call{Route: kafkawire.Fetch, Body: kafkawire.AppendRequest(nil, kafkawire.Client{}, req), Cost: quota.Ask{Cost: wire.CostDelivery}}
	if len(req.Topics) > 0 {
		call.Target = req.Topics[0].Topic
	}
	unparked := false
	if wait > 0 && req.MinBytes > 0 {
		call.Hold, call.Cost.Wait, call.Cost.Deadline = wait, true, c.start.Add(wait)
		call.WithoutHold = func([]byte) []byte {
			unparked, req.MaxWaitMillis = true, 0
			return kafkawire.AppendRequest(nil, kafkawire.Client{}, req)
		}
	}
	resp, r := c.do(call)
	if r != nil {
		return c.refuse(req, r)
	}
	// Without a pause, an idle consumer would use up the request rate. Only records make a response large.
	if unparked && !resp.IsBodyStream() && !hasRecords(req, resp.Body()) {
		c.pause(min(wait, time.Second))
	}
	c.relay(resp)
	return nil
}

func hasRecords(req *kmsg.FetchRequest, body []byte) bool {
	empty := kafkawire.EmptyFetch(req, 0)
	empty.SetVersion(req.Version)
	return len(body) > len(empty.AppendTo(nil))
}

func (c *conn) joinGroup(req *kmsg.JoinGroupRequest) kmsg.Response {
	return c.awaitGroup(kafkawire.JoinGroup, req, func(resp kmsg.Response) int16 {
		joined := resp.(*kmsg.JoinGroupResponse)
		req.MemberID = joined.MemberID
		return joined.ErrorCode
	})
}

func (c *conn) syncGroup(req *kmsg.SyncGroupRequest) kmsg.Response {
	return c.awaitGroup(kafkawire.SyncGroup, req, func(resp kmsg.Response) int16 { return resp.(*kmsg.SyncGroupResponse).ErrorCode })
}

// awaitGroup repeats a request for as long as its group is not ready. errorCode reads a response, and may update req.
func (c *conn) awaitGroup(route *wire.Route, req kmsg.Request, errorCode func(kmsg.Response) int16) kmsg.Response {
	for {
		encoded, r := c.do(&Call{Route: route, Body: kafkawire.AppendRequest(nil, c.from, req), Hold: kafkawire.GroupWait})
		if r != nil {
			return c.refuse(req, r)
		}
		resp := req.ResponseKind()
		if err := resp.ReadFrom(encoded.Body()); err != nil {
			return c.refuse(req, brokenResponse(err))
		}
		if errorCode(resp) != kafkawire.StillWaiting {
			return resp
		}
	}
}

func (c *conn) findCoordinator(req *kmsg.FindCoordinatorRequest) kmsg.Response {
	resp := &kmsg.FindCoordinatorResponse{NodeID: -1, Port: -1}
	if req.CoordinatorType != 0 {
		resp.ErrorCode, resp.ErrorMessage = kerr.TransactionalIDAuthorizationFailed.Code, new(noTransactions)
	} else if _, r := c.do(&Call{Route: kafkawire.FindCoordinator}); r != nil {
		resp.ErrorCode, resp.ErrorMessage = r.choose(kerr.CoordinatorNotAvailable, kerr.GroupAuthorizationFailed), r.message()
		resp.ThrottleMillis = r.throttle(0)
	} else {
		resp.NodeID, resp.Host, resp.Port = nodeID, c.host, c.port
	}
	return resp
}
