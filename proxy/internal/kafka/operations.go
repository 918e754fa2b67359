package kafka

import (
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

// operations maps Kafka's ACL operations on a kind of resource to the routes that a client needs for them.
type operations map[kmsg.ACLOperation]*wire.Route

var (
	topicOperations = operations{
		kmsg.ACLOperationRead: kafkawire.Fetch, kmsg.ACLOperationWrite: kafkawire.Produce, kmsg.ACLOperationCreate: kafkawire.CreateTopic,
		kmsg.ACLOperationDelete: deleteQueue, kmsg.ACLOperationAlter: kafkawire.AlterTopic, kmsg.ACLOperationDescribe: kafkawire.Topics,
		kmsg.ACLOperationDescribeConfigs: kafkawire.Topics, kmsg.ACLOperationAlterConfigs: kafkawire.AlterTopic,
	}
	clusterOperations = operations{
		kmsg.ACLOperationCreate: kafkawire.CreateTopic, kmsg.ACLOperationDescribe: kafkawire.Topics,
		kmsg.ACLOperationDescribeConfigs: kafkawire.Topics, kmsg.ACLOperationIdempotentWrite: kafkawire.InitProducerID,
	}
	groupOperations = operations{
		kmsg.ACLOperationRead: kafkawire.JoinGroup, kmsg.ACLOperationDescribe: kafkawire.DescribeGroups, kmsg.ACLOperationDelete: kafkawire.DeleteGroup,
	}
)

// authorized returns the operations that the client may perform as a bit field, or Kafka's value for "not asked".
func (c *conn) authorized(asked bool, all operations) (bits int32) {
	if !asked {
		return math.MinInt32
	}
	for operation, route := range all {
		if c.session.Allows(route.Class) {
			bits |= 1 << operation
		}
	}
	return bits
}

// authorizedOn is authorized for one topic and a restricted credential.
func (c *conn) authorizedOn(topic string) (bits int32) {
	for operation, route := range topicOperations {
		if !c.hides(route, topic) {
			bits |= 1 << operation
		}
	}
	return bits
}

// describeGroups adds the authorized operations, which brokers do not know, to a broker's response.
func (c *conn) describeGroups(req *kmsg.DescribeGroupsRequest) kmsg.Response {
	if !req.IncludeAuthorizedOperations {
		return forwarded(kafkawire.DescribeGroups)(c, req)
	}
	described, reserved, r := c.ask(kafkawire.DescribeGroups, req)
	if r != nil {
		return c.refuse(req, r)
	}
	defer reserved.Release()
	resp, bits := described.(*kmsg.DescribeGroupsResponse), c.authorized(true, groupOperations)
	for i := range resp.Groups {
		resp.Groups[i].AuthorizedOperations = bits
	}
	return resp
}
