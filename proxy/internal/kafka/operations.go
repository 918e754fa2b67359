package kafka

import (
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/kafkawire"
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

// describeGroups adds the authorized operations, which brokers do not know, to a broker's response.
func (c *conn) describeGroups(req *kmsg.DescribeGroupsRequest) kmsg.Response {
	if !req.IncludeAuthorizedOperations {
		return forwarded(kafkawire.DescribeGroups)(c, req)
	}
	encoded, r := c.do(&Call{Route: kafkawire.DescribeGroups, Body: kafkawire.AppendRequest(nil, c.from, req)})
	if r != nil {
		return c.refuse(req, r)
	}
	bits := c.authorized(true, groupOperations)
	reserved := c.session.NewBuffer(2 * max(0, encoded.Header.ContentLength())) // as received, and encoded again
	if reserved == nil {
		return c.refuse(req, &refusal{Error: errNoMemory})
	}
	defer reserved.Release()
	resp := &kmsg.DescribeGroupsResponse{Version: req.Version}
	if err := resp.ReadFrom(encoded.Body()); err != nil {
		return c.refuse(req, brokenResponse(err))
	}
	for i := range resp.Groups {
		resp.Groups[i].AuthorizedOperations = bits
	}
	return resp
}
