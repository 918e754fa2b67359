package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// minIdleWait is how long an empty Fetch must have waited for the next to continue it. With the plan's limit on long polls, it
// bounds the rate of fetches that do not count as requests.
const minIdleWait = 200 * time.Millisecond

// fetch is charged as an HTTP fetch is: a parked slot while it waits, and its records as deliveries. Kafka consumers wait only
// briefly and ask again, so consecutive empty fetches count as one request for as long as one long poll could last.
func (c *conn) fetch(req *kmsg.FetchRequest) kmsg.Response {
	if req.Version >= 7 && req.SessionEpoch > 0 { // an incremental fetch; 0 and -1 mean a full one, whatever the session id
		return &kmsg.FetchResponse{ErrorCode: kerr.FetchSessionIDNotFound.Code}
	}
	req.ForgottenTopics = nil
	if r := c.nameTopics(req); r != nil {
		return c.refuse(req, r)
	}
	if denied := c.removeDenied(kafkawire.Fetch, req); denied != nil {
		return c.fetchPartly(req, denied)
	}
	wait := min(time.Duration(req.MaxWaitMillis)*time.Millisecond, wire.MaxFetchWait)
	call := &Call{
		Route: kafkawire.Fetch, Body: kafkawire.AppendRequest(nil, kafkawire.Client{}, req),
		Cost: quota.Request{Cost: wire.CostDelivery},
	}
	if len(req.Topics) > 0 {
		call.Target = req.Topics[0].Topic
	}
	unparked, idleUntil := false, c.idleUntil
	c.idleUntil = time.Time{}
	if wait > 0 && req.MinBytes > 0 {
		call.Hold, call.Cost.Wait, call.Cost.Deadline = wait, true, c.start.Add(wait)
		call.Cost.Continues = c.start.Before(idleUntil) && wait >= minIdleWait
		call.WithoutHold = func([]byte) []byte {
			unparked, req.MaxWaitMillis = true, 0
			return kafkawire.AppendRequest(nil, kafkawire.Client{}, req)
		}
	}
	resp, r := c.do(call)
	if r != nil {
		return c.refuse(req, r)
	}
	switch {
	case resp.IsBodyStream() || call.Hold == 0: // only records make a response large
	case unparked:
		if !hasRecords(req, resp.Body()) {
			c.pause(min(wait, time.Second)) // or an idle consumer would use up the request rate
		}
	case time.Since(c.start) >= minIdleWait && !hasRecords(req, resp.Body()):
		if c.idleUntil = idleUntil; !call.Cost.Continues {
			c.idleUntil = c.start.Add(wire.MaxFetchWait)
		}
	}
	c.relay(resp)
	return nil
}

// nameTopics adds the names to a Fetch that has only topic ids, so that it is routed and checked like any other. The name of an
// unknown id stays empty. An id never gets another name, and the broker checks that the name still has that id.
func (c *conn) nameTopics(req *kmsg.FetchRequest) *refusal {
	if req.Version < kafkawire.FetchByID {
		return nil
	}
	names, missing := make(map[[16]byte]string, len(req.Topics)), false
	for _, t := range req.Topics {
		names[t.TopicID] = c.fetched[t.TopicID]
		missing = missing || names[t.TopicID] == ""
	}
	if missing {
		all, r := c.topics(nil)
		if r != nil {
			return r
		}
		for _, t := range all {
			if _, asked := names[t.ID]; asked {
				names[t.ID] = t.Name
			}
		}
	}
	for i := range req.Topics {
		req.Topics[i].Topic = names[req.Topics[i].TopicID]
	}
	c.fetched = names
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
	for _, key := range req.CoordinatorKeys { // from version 4
		resp.Coordinators = append(resp.Coordinators, kmsg.FindCoordinatorResponseCoordinator{
			Key: key, NodeID: resp.NodeID, Host: resp.Host, Port: resp.Port, ErrorCode: resp.ErrorCode, ErrorMessage: resp.ErrorMessage,
		})
	}
	return resp
}

// fetchOffsets turns a request for several groups, from version 8, into one of version 7 for each.
func (c *conn) fetchOffsets(req *kmsg.OffsetFetchRequest) kmsg.Response {
	if req.Version < 8 {
		return forwarded(kafkawire.OffsetFetch)(c, req)
	}
	resp := kmsg.NewPtrOffsetFetchResponse()
	var refused *refusal // applies to all later groups too
	for _, g := range req.Groups {
		single := &kmsg.OffsetFetchRequest{Version: 7, Group: g.Group}
		if g.Topics != nil { // nil asks for all
			single.Topics = []kmsg.OffsetFetchRequestTopic{}
		}
		for _, t := range g.Topics {
			single.Topics = append(single.Topics, kmsg.OffsetFetchRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
		}
		var fetched kmsg.Response
		if refused == nil {
			var reserved *capacity.Buffer
			fetched, reserved, refused = c.ask(kafkawire.OffsetFetch, single)
			defer reserved.Release()
		}
		if refused != nil {
			fetched = kafkawire.Failed(single, refused.errorFor(kmsg.OffsetFetch))
		}
		resp.Groups = append(resp.Groups, offsetsOfGroup(g.Group, fetched.(*kmsg.OffsetFetchResponse)))
	}
	if refused != nil {
		c.pause(refusalPause)
		resp.ThrottleMillis = refused.throttle(refusalPause)
	}
	return resp
}

func offsetsOfGroup(name string, fetched *kmsg.OffsetFetchResponse) kmsg.OffsetFetchResponseGroup {
	group := kmsg.OffsetFetchResponseGroup{Group: name, ErrorCode: fetched.ErrorCode}
	for _, t := range fetched.Topics {
		topic := kmsg.OffsetFetchResponseGroupTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.OffsetFetchResponseGroupTopicPartition(p))
		}
		group.Topics = append(group.Topics, topic)
	}
	return group
}
