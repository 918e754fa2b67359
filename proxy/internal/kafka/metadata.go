package kafka

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

const (
	// nodeID is the only node. It leads every partition and coordinates every group.
	nodeID    = 1
	clusterID = "queengate"
	// defaultPartitions is the partition count of a topic that is created without one.
	defaultPartitions = 1
	// partitionBytes estimates the memory of one partition in a Metadata response, before and after it is encoded.
	partitionBytes = 200

	invalidTopic = "a topic name must be 1 to 512 bytes of UTF-8 without control characters"
)

var onlyNode = []int32{nodeID}

// topics returns the named topics that exist, or all if names is nil, without those that the client may not see.
func (c *conn) topics(names []string) (list []kafkawire.Topic, r *refusal) {
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !kafkawire.ValidName(name) })
	r = c.doJSON(&Call{Route: kafkawire.Topics}, names, &list)
	return slices.DeleteFunc(list, func(t kafkawire.Topic) bool { return c.hides(kafkawire.Topics, t.Name) }), r
}

func (c *conn) metadata(req *kmsg.MetadataRequest) kmsg.Response {
	resp := &kmsg.MetadataResponse{
		Brokers:   []kmsg.MetadataResponseBroker{{NodeID: nodeID, Host: c.host, Port: c.port}},
		ClusterID: new(clusterID), ControllerID: nodeID,
	}
	var names []string // nil asks for all topics, as does an empty list in version 0
	if req.Topics != nil && req.Version > 0 {
		names = []string{}
	}
	var ids [][16]byte // of topics that are not named
	for _, t := range req.Topics {
		if t.Topic == nil || *t.Topic == "" && t.TopicID != [16]byte{} {
			ids = append(ids, t.TopicID)
		} else if !slices.Contains(names, *t.Topic) {
			names = append(names, *t.Topic)
		}
	}
	lookUp := names
	if ids != nil {
		lookUp = nil
	}
	list, r := c.topicsOrLast(lookUp)
	if r != nil {
		if c.pause(refusalPause); lookUp == nil {
			c.ending = r.Error // the response has no place for the error, and an empty list would be wrong
			return nil
		}
		resp.ThrottleMillis = r.throttle(refusalPause)
	}
	resp.AuthorizedOperations = c.authorized(req.IncludeClusterAuthorizedOperations, clusterOperations)
	allowed := c.authorized(req.IncludeTopicAuthorizedOperations, topicOperations)
	found, total := make(map[string]kafkawire.Topic, len(list)), 0
	for _, t := range list {
		found[t.Name], total = t, total+int(t.Partitions)
	}
	for _, id := range ids {
		if i := slices.IndexFunc(list, func(t kafkawire.Topic) bool { return t.ID == id }); i < 0 {
			resp.Topics = append(resp.Topics, kmsg.MetadataResponseTopic{ErrorCode: kerr.UnknownTopicID.Code, TopicID: id, AuthorizedOperations: allowed})
		} else if !slices.Contains(names, list[i].Name) {
			names = append(names, list[i].Name)
		}
	}
	if names == nil {
		for _, t := range list {
			names = append(names, t.Name)
		}
	}
	reserved := c.session.NewBuffer(total * partitionBytes)
	if reserved == nil {
		c.ending = errNoMemory
		return nil
	}
	defer reserved.Release()

	creates := req.AllowAutoTopicCreation || req.Version < 4
	for _, name := range names {
		t := found[name]
		topic := kmsg.MetadataResponseTopic{Topic: new(name), AuthorizedOperations: allowed}
		if c.checks != nil && req.IncludeTopicAuthorizedOperations {
			topic.AuthorizedOperations = c.authorizedOn(name)
		}
		switch {
		case !kafkawire.ValidName(name):
			topic.ErrorCode = kerr.InvalidTopicException.Code
		case t.Partitions > 0:
		case r != nil:
			topic.ErrorCode = r.topicError()
		case c.denies(kafkawire.Topics, name):
			topic.ErrorCode = kerr.TopicAuthorizationFailed.Code
		case !creates || c.hides(kafkawire.AutoCreateTopic, name):
			topic.ErrorCode = kerr.UnknownTopicOrPartition.Code
		default:
			t, topic.ErrorCode = c.autoCreate(name)
		}
		topic.TopicID = t.ID
		for n := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.MetadataResponseTopicPartition{
				Partition: n, Leader: nodeID, LeaderEpoch: kafkawire.LeaderEpoch(t.Epoch), Replicas: onlyNode, ISR: onlyNode,
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
}

// autoCreate creates a topic for a client that may produce, as a push creates a queue.
func (c *conn) autoCreate(name string) (t kafkawire.Topic, code int16) {
	call := &Call{Route: kafkawire.AutoCreateTopic, Target: name, Cost: quota.Request{Pairs: []quota.Pair{{Queue: name}}}}
	switch r := c.doJSON(call, kafkawire.TopicChange{Queue: name, Partitions: defaultPartitions}, &t); {
	case r == nil:
		t.Partitions = max(t.Partitions, defaultPartitions) // a broker that could not read the new topic returns no details
		return t, 0
	case r.Code == wire.Conflict: // another client was first; this one asks again
		return t, kerr.LeaderNotAvailable.Code
	default:
		return t, r.choose(kerr.LeaderNotAvailable, kerr.UnknownTopicOrPartition)
	}
}

func (c *conn) describeCluster(req *kmsg.DescribeClusterRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeClusterResponse()
	if _, r := c.do(&Call{Route: kafkawire.FindCoordinator}); r != nil { // which also only names the node
		resp.ErrorCode, resp.ErrorMessage = r.choose(kerr.RequestTimedOut, kerr.ClusterAuthorizationFailed), r.message()
		return resp
	}
	resp.ClusterID, resp.ControllerID = clusterID, nodeID
	resp.Brokers = []kmsg.DescribeClusterResponseBroker{{NodeID: nodeID, Host: c.host, Port: c.port}}
	resp.ClusterAuthorizedOperations = c.authorized(req.IncludeClusterAuthorizedOperations, clusterOperations)
	return resp
}
