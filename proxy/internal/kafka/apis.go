package kafka

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/wire"
)

// api is a supported request. Its handler returns nil if it has responded itself or must not respond.
type api struct {
	min, max int16
	handle   func(*conn, kmsg.Request) kmsg.Response
}

// apis lists the versions of Kafka 2.7, and the later ones that some clients send without asking. init fills it, because ApiVersions refers back to it.
var apis map[kmsg.Key]api

func init() {
	apis = map[kmsg.Key]api{
		kmsg.ApiVersions:      {0, 3, func(*conn, kmsg.Request) kmsg.Response { return supportedVersions(0) }},
		kmsg.SASLHandshake:    {0, 1, typed((*conn).saslHandshake)},
		kmsg.SASLAuthenticate: {0, 2, typed((*conn).saslAuthenticate)},

		kmsg.Metadata:        {0, 12, typed((*conn).metadata)},
		kmsg.DescribeCluster: {0, 0, typed((*conn).describeCluster)},
		kmsg.FindCoordinator: {0, 4, typed((*conn).findCoordinator)},
		kmsg.DescribeConfigs: {0, 4, typed((*conn).describeConfigs)},

		// Versions below 3 cannot carry today's record format, but librdkafka 2.0 compresses only if they are listed.
		kmsg.Produce:        {0, 8, typed((*conn).produceChecked)},
		kmsg.InitProducerID: {0, 4, typed((*conn).initProducerID)},

		kmsg.Fetch:          {4, 13, typed((*conn).fetch)},
		kmsg.JoinGroup:      {0, 7, typed((*conn).joinChecked)},
		kmsg.SyncGroup:      {0, 5, typed((*conn).syncGroup)},
		kmsg.Heartbeat:      {0, 4, forwarded(kafkawire.Heartbeat)},
		kmsg.LeaveGroup:     {0, 4, forwarded(kafkawire.LeaveGroup)},
		kmsg.OffsetCommit:   {1, 8, forwarded(kafkawire.OffsetCommit)},
		kmsg.OffsetFetch:    {1, 8, typed((*conn).fetchOffsets)},
		kmsg.ListOffsets:    {1, 5, forwarded(kafkawire.ListOffsets)},
		kmsg.ListGroups:     {0, 4, forwarded(kafkawire.ListGroups)},
		kmsg.DescribeGroups: {0, 5, typed((*conn).describeGroups)},

		kmsg.OffsetForLeaderEpoch: {2, 4, forwarded(kafkawire.EpochEnds)},

		kmsg.CreateTopics:            {0, 7, typed((*conn).createTopics)},
		kmsg.DeleteTopics:            {0, 6, typed((*conn).deleteTopics)},
		kmsg.CreatePartitions:        {0, 3, typed((*conn).createPartitions)},
		kmsg.AlterConfigs:            {0, 2, typed((*conn).replaceConfigs)},
		kmsg.IncrementalAlterConfigs: {0, 1, typed((*conn).alterConfigs)},
		kmsg.DeleteRecords:           {0, 2, typed((*conn).deleteRecords)},
		kmsg.DeleteGroups:            {0, 2, typed((*conn).deleteGroups)},
		kmsg.OffsetDelete:            {0, 0, typed((*conn).deleteOffsets)},
	}
}

func typed[Request kmsg.Request](handle func(*conn, Request) kmsg.Response) func(*conn, kmsg.Request) kmsg.Response {
	return func(c *conn, req kmsg.Request) kmsg.Response { return handle(c, req.(Request)) }
}

// forwarded returns the handler of a request that a broker answers at once.
func forwarded(route *wire.Route) func(*conn, kmsg.Request) kmsg.Response {
	return func(c *conn, req kmsg.Request) kmsg.Response {
		if c.checks != nil {
			return c.forwardChecked(route, req)
		}
		resp, r := c.do(&Call{Route: route, Body: kafkawire.AppendRequest(nil, c.from, req)})
		if r != nil {
			return c.refuse(req, r)
		}
		c.relay(resp)
		return nil
	}
}

// ask is for a request whose response the gateway must change. The caller releases the memory that is reserved for the response.
func (c *conn) ask(route *wire.Route, req kmsg.Request) (_ kmsg.Response, reserved *capacity.Buffer, _ *refusal) {
	denied := c.removeDenied(route, req)
	call := &Call{Route: route, Body: kafkawire.AppendRequest(nil, c.from, req)}
	if route == kafkawire.Fetch {
		call.Cost.Cost = wire.CostDelivery
	}
	encoded, r := c.do(call)
	if r != nil {
		return nil, nil, r
	}
	if reserved = c.session.NewBuffer(decodedSize * max(0, encoded.Header.ContentLength())); reserved == nil {
		return nil, nil, &refusal{Error: errNoMemory}
	}
	resp := req.ResponseKind()
	if err := resp.ReadFrom(encoded.Body()); err != nil {
		reserved.Release()
		return nil, nil, brokenResponse(err)
	}
	c.addDenied(resp, denied)
	return resp, reserved, nil
}

// decodedSize estimates the memory of a response that is decoded and encoded again, as a multiple of its size.
const decodedSize = 4

func supportedVersions(code int16) kmsg.Response {
	resp := kmsg.NewPtrApiVersionsResponse()
	resp.ErrorCode = code
	for _, key := range slices.Sorted(maps.Keys(apis)) {
		resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: int16(key), MinVersion: apis[key].min, MaxVersion: apis[key].max})
	}
	return resp
}

// Limits of the lists in one request.
const (
	maxNames      = 1000   // topics, groups, members or resources
	maxPartitions = 10_000 // in all topics together
)

// checkProduceCounts refuses a Produce request whose lists are too long. It runs before kmsg, which would allocate up to 32
// times the size of the frame for them. No supported version has compact lists.
func checkProduceCounts(version int16, body []byte) error {
	r := kbin.Reader{Src: body}
	if version >= 3 {
		r.UnsafeNullableString() // the transactional id
	}
	_, _ = r.Int16(), r.Int32() // acks, timeout
	names, partitions := int(r.Int32()), 0
	for t := 0; t < names && r.Ok() && checkLimits(names, partitions) == nil; t++ {
		r.UnsafeString()
		n := min(max(0, int(r.Int32())), maxPartitions+1)
		for partitions += n; n > 0; n-- {
			_, _ = r.Int32(), r.NullableBytes()
		}
	}
	return cmp.Or(checkLimits(names, partitions), r.Complete())
}

// checkCounts refuses any other request whose lists are too long.
func checkCounts(request kmsg.Request) error {
	var names, partitions int
	switch req := request.(type) {
	case *kmsg.FetchRequest:
		names, partitions = count(req.Topics, func(t *kmsg.FetchRequestTopic) int { return len(t.Partitions) })
	case *kmsg.ListOffsetsRequest:
		names, partitions = count(req.Topics, func(t *kmsg.ListOffsetsRequestTopic) int { return len(t.Partitions) })
	case *kmsg.OffsetForLeaderEpochRequest:
		names, partitions = count(req.Topics, func(t *kmsg.OffsetForLeaderEpochRequestTopic) int { return len(t.Partitions) })
	case *kmsg.OffsetCommitRequest:
		names, partitions = count(req.Topics, func(t *kmsg.OffsetCommitRequestTopic) int { return len(t.Partitions) })
	case *kmsg.OffsetFetchRequest:
		names, partitions = count(req.Topics, func(t *kmsg.OffsetFetchRequestTopic) int { return len(t.Partitions) })
		for _, g := range req.Groups {
			n, p := count(g.Topics, func(t *kmsg.OffsetFetchRequestGroupTopic) int { return len(t.Partitions) })
			names, partitions = names+max(n, 1), partitions+p
		}
	case *kmsg.OffsetDeleteRequest:
		names, partitions = count(req.Topics, func(t *kmsg.OffsetDeleteRequestTopic) int { return len(t.Partitions) })
	case *kmsg.DeleteRecordsRequest:
		names, partitions = count(req.Topics, func(t *kmsg.DeleteRecordsRequestTopic) int { return len(t.Partitions) })
	case *kmsg.FindCoordinatorRequest:
		names = len(req.CoordinatorKeys)
	case *kmsg.AlterConfigsRequest:
		names = len(req.Resources)
	case *kmsg.MetadataRequest:
		names = len(req.Topics)
	case *kmsg.CreateTopicsRequest:
		names = len(req.Topics)
	case *kmsg.DeleteTopicsRequest:
		names = len(req.TopicNames) + len(req.Topics)
	case *kmsg.CreatePartitionsRequest:
		names = len(req.Topics)
	case *kmsg.DescribeConfigsRequest:
		names = len(req.Resources)
	case *kmsg.IncrementalAlterConfigsRequest:
		names = len(req.Resources)
	case *kmsg.JoinGroupRequest:
		names = len(req.Protocols)
	case *kmsg.SyncGroupRequest:
		names = len(req.GroupAssignment)
	case *kmsg.LeaveGroupRequest:
		names = len(req.Members)
	case *kmsg.ListGroupsRequest:
		names = len(req.StatesFilter)
	case *kmsg.DescribeGroupsRequest:
		names = len(req.Groups)
	case *kmsg.DeleteGroupsRequest:
		names = len(req.Groups)
	}
	return checkLimits(names, partitions)
}

func checkLimits(names, partitions int) error {
	if names > maxNames || partitions > maxPartitions {
		return fmt.Errorf("%d names and %d partitions; the limits are %d and %d", names, partitions, maxNames, maxPartitions)
	}
	return nil
}

func count[T any](topics []T, partitionsOf func(*T) int) (names, partitions int) {
	for i := range topics {
		partitions += partitionsOf(&topics[i])
	}
	return len(topics), partitions
}
