package kafka

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/proxy/internal/restrict"
	"github.com/queengate/queengate/wire"
)

// This file limits a restricted credential to its topics (docs/design/gateway.md).

// checkedAPIs lists the requests whose handlers check every topic that they touch or mention. In the calls of all others, the
// gateway ignores restricted rights.
var checkedAPIs = []kmsg.Key{
	kmsg.Metadata, kmsg.DescribeCluster, kmsg.FindCoordinator, kmsg.DescribeConfigs,
	kmsg.Produce, kmsg.InitProducerID,
	kmsg.Fetch, kmsg.ListOffsets, kmsg.OffsetForLeaderEpoch, kmsg.OffsetCommit, kmsg.OffsetFetch,
	kmsg.JoinGroup, kmsg.SyncGroup, kmsg.Heartbeat, kmsg.LeaveGroup,
}

// topicLists says which list must have the topics of a route.
var topicLists = map[*wire.Route]restrict.List{
	kafkawire.Produce: restrict.Produce, kafkawire.AutoCreateTopic: restrict.Produce,
	kafkawire.Fetch: restrict.Consume, kafkawire.OffsetCommit: restrict.Consume, kafkawire.JoinGroup: restrict.Consume,
	kafkawire.Topics: restrict.Describe, kafkawire.ListOffsets: restrict.Describe, kafkawire.OffsetFetch: restrict.Describe,
	kafkawire.EpochEnds: restrict.Describe,
}

// Checks is what the listener has checked for one request of a restricted credential.
type Checks struct {
	Needs    []restrict.Need // the gateway checks them again in each call, and while a call waits
	reported bool            // a refusal is in the tenant's log
}

func topicNeed(route *wire.Route, topic string) restrict.Need {
	return restrict.Need{Class: route.Class, List: topicLists[route], Name: topic}
}

// hides reports whether a response of the route must not mention the topic.
func (c *conn) hides(route *wire.Route, topic string) bool {
	return c.checks != nil && !c.session.AllowsNeed(topicNeed(route, topic))
}

// denies reports whether the client may not name the topic on the route. The first refusal of a request is also made as a call,
// so that the tenant can look it up.
func (c *conn) denies(route *wire.Route, topic string) bool {
	if c.checks == nil {
		return false
	}
	need := topicNeed(route, topic)
	if c.session.AllowsNeed(need) {
		if needs := c.checks.Needs; len(needs) == 0 || needs[len(needs)-1] != need {
			c.checks.Needs = append(needs, need)
		}
		return false
	}
	if !c.checks.reported {
		allowed := c.checks.Needs
		c.checks.Needs, c.checks.reported = []restrict.Need{need}, true
		c.do(&Call{Route: route})
		c.checks.Needs = allowed
	}
	return true
}

// removeDenied takes the topics that the client may not use out of a request. It returns the response for those, or nil.
func (c *conn) removeDenied(route *wire.Route, request kmsg.Request) kmsg.Response {
	if c.checks == nil {
		return nil
	}
	var denied kmsg.Request
	var n int
	switch req := request.(type) {
	case *kmsg.FetchRequest:
		topics := extract(&req.Topics, func(t kmsg.FetchRequestTopic) bool {
			return t.Topic != "" && c.denies(route, t.Topic) // no name: the id is unknown or hidden, and the broker says so
		})
		denied, n = &kmsg.FetchRequest{Topics: topics}, len(topics)
	case *kmsg.ListOffsetsRequest:
		topics := extract(&req.Topics, func(t kmsg.ListOffsetsRequestTopic) bool { return c.denies(route, t.Topic) })
		denied, n = &kmsg.ListOffsetsRequest{Topics: topics}, len(topics)
	case *kmsg.OffsetForLeaderEpochRequest:
		topics := extract(&req.Topics, func(t kmsg.OffsetForLeaderEpochRequestTopic) bool { return c.denies(route, t.Topic) })
		denied, n = &kmsg.OffsetForLeaderEpochRequest{Topics: topics}, len(topics)
	case *kmsg.OffsetCommitRequest:
		topics := extract(&req.Topics, func(t kmsg.OffsetCommitRequestTopic) bool { return c.denies(route, t.Topic) })
		denied, n = &kmsg.OffsetCommitRequest{Topics: topics}, len(topics)
	case *kmsg.OffsetFetchRequest:
		topics := extract(&req.Topics, func(t kmsg.OffsetFetchRequestTopic) bool { return c.denies(route, t.Topic) })
		denied, n = &kmsg.OffsetFetchRequest{Topics: topics}, len(topics)
	}
	if n == 0 {
		return nil
	}
	return kafkawire.Failed(denied, kerr.TopicAuthorizationFailed.Code)
}

// extract removes the matching elements from a list and returns them. A list that was not nil stays so.
func extract[T any](list *[]T, matches func(T) bool) (extracted []T) {
	*list = slices.DeleteFunc(*list, func(v T) bool {
		match := matches(v)
		if match {
			extracted = append(extracted, v)
		}
		return match
	})
	return extracted
}

// addDenied completes a response with the result of removeDenied, and removes the topics that the broker has added by itself.
func (c *conn) addDenied(response, denied kmsg.Response) {
	if resp, ok := response.(*kmsg.OffsetFetchResponse); ok {
		resp.Topics = slices.DeleteFunc(resp.Topics, func(t kmsg.OffsetFetchResponseTopic) bool { return c.hides(kafkawire.OffsetFetch, t.Topic) })
	}
	switch d := denied.(type) {
	case *kmsg.FetchResponse:
		resp := response.(*kmsg.FetchResponse)
		resp.Topics = append(resp.Topics, d.Topics...)
	case *kmsg.ListOffsetsResponse:
		resp := response.(*kmsg.ListOffsetsResponse)
		resp.Topics = append(resp.Topics, d.Topics...)
	case *kmsg.OffsetForLeaderEpochResponse:
		resp := response.(*kmsg.OffsetForLeaderEpochResponse)
		resp.Topics = append(resp.Topics, d.Topics...)
	case *kmsg.OffsetCommitResponse:
		resp := response.(*kmsg.OffsetCommitResponse)
		resp.Topics = append(resp.Topics, d.Topics...)
	case *kmsg.OffsetFetchResponse:
		resp := response.(*kmsg.OffsetFetchResponse)
		resp.Topics = append(resp.Topics, d.Topics...)
	}
}

// forwardChecked is forwarded for a restricted credential.
func (c *conn) forwardChecked(route *wire.Route, req kmsg.Request) kmsg.Response {
	// A member id is a secret of its member, but anyone can guess an instance id.
	if leave, ok := req.(*kmsg.LeaveGroupRequest); ok && slices.ContainsFunc(leave.Members, func(m kmsg.LeaveGroupRequestMember) bool { return m.MemberID == "" }) {
		if refused := c.checkGroup(req, leave.Group); refused != nil {
			return refused
		}
	}
	if commit, ok := req.(*kmsg.OffsetCommitRequest); ok && commit.Generation < 0 { // a member was checked when it joined
		if refused := c.checkCommit(commit); refused != nil {
			return refused
		}
	}
	resp, reserved, r := c.ask(route, req)
	if r != nil {
		return c.refuse(req, r)
	}
	defer reserved.Release()
	return resp
}

// produceChecked is produce without the topics that the client may not write.
func (c *conn) produceChecked(req *kmsg.ProduceRequest) kmsg.Response {
	if c.checks == nil {
		return c.produce(req)
	}
	denied := extract(&req.Topics, func(t kmsg.ProduceRequestTopic) bool { return c.denies(kafkawire.Produce, t.Topic) })
	resp, responds := c.produce(req).(*kmsg.ProduceResponse)
	if !responds {
		if denied != nil {
			c.ending = cmp.Or(c.ending, errFailedBatch)
		}
		return nil
	}
	for _, t := range denied {
		topic := kmsg.ProduceResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			out := kmsg.NewProduceResponseTopicPartition()
			out.Partition, out.BaseOffset, out.ErrorCode = p.Partition, -1, kerr.TopicAuthorizationFailed.Code
			topic.Partitions = append(topic.Partitions, out)
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
}

// fetchPartly answers a Fetch from which removeDenied has taken topics. As after any error, it does not wait for records.
func (c *conn) fetchPartly(req *kmsg.FetchRequest, denied kmsg.Response) kmsg.Response {
	req.MaxWaitMillis = 0
	resp := c.forwardChecked(kafkawire.Fetch, req)
	c.addDenied(resp, denied)
	c.pause(refusalPause)
	return resp
}

// joinChecked is joinGroup that requires a restricted credential to allow the topics of every member. Group names belong to the
// whole cluster, and a leader reads all subscriptions and assigns all topics.
func (c *conn) joinChecked(req *kmsg.JoinGroupRequest) kmsg.Response {
	if c.checks == nil {
		return c.joinGroup(req)
	}
	for _, p := range req.Protocols {
		if c.deniesSubscription(req.ProtocolType, p.Metadata) {
			return kafkawire.Failed(req, kerr.TopicAuthorizationFailed.Code)
		}
	}
	if refused := c.checkOffsets(req, req.Group, subscribedTopics(req)); refused != nil {
		return refused
	}
	if req.MemberID == "" {
		if refused := c.checkGroup(req, req.Group); refused != nil {
			return refused
		}
	}
	resp := c.joinGroup(req).(*kmsg.JoinGroupResponse)
	if slices.ContainsFunc(resp.Members, func(m kmsg.JoinGroupResponseMember) bool {
		return c.deniesSubscription(req.ProtocolType, m.ProtocolMetadata)
	}) {
		// Another member becomes the leader. If this call fails, that happens when the session times out.
		leave := &kmsg.LeaveGroupRequest{Group: req.Group, MemberID: resp.MemberID}
		c.do(&Call{Route: kafkawire.LeaveGroup, Body: kafkawire.AppendRequest(nil, c.from, leave)})
		return kafkawire.Failed(req, kerr.GroupAuthorizationFailed.Code)
	}
	return resp
}

// checkGroup returns the response that refuses req if a member reads other topics, and otherwise nil. During a rebalance the
// subscriptions are not known.
func (c *conn) checkGroup(req kmsg.Request, group string) kmsg.Response {
	described, reserved, r := c.ask(kafkawire.DescribeGroups, &kmsg.DescribeGroupsRequest{Groups: []string{group}})
	if r != nil {
		return c.refuse(req, r)
	}
	defer reserved.Release()
	for _, g := range described.(*kmsg.DescribeGroupsResponse).Groups {
		if g.Protocol != "" && slices.ContainsFunc(g.Members, func(m kmsg.DescribeGroupsResponseGroupMember) bool {
			return c.deniesSubscription(g.ProtocolType, m.ProtocolMetadata)
		}) {
			return kafkawire.Failed(req, kerr.GroupAuthorizationFailed.Code)
		}
	}
	return nil
}

// deniesSubscription reports whether a member's metadata has a topic that the client may not consume. Metadata that is not a
// consumer's may have any topic, so only an unrestricted right allows it.
func (c *conn) deniesSubscription(protocolType string, metadata []byte) bool {
	var subscription kmsg.ConsumerMemberMetadata
	if protocolType != "consumer" || subscription.ReadFrom(metadata) != nil {
		return !c.session.Allows(kafkawire.JoinGroup.Class)
	}
	return slices.ContainsFunc(subscription.Topics, func(topic string) bool { return c.denies(kafkawire.JoinGroup, topic) })
}
