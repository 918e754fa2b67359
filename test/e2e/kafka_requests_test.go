//go:build system

package e2e

import (
	"encoding/binary"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/testkit"
)

// kafkaConn sends requests in exactly their version, which a client would negotiate.
type kafkaConn struct {
	net.Conn
	k *kafkaCluster
}

func (k *kafkaCluster) connect(key string) kafkaConn {
	k.Helper()
	conn, err := new(net.Dialer).DialContext(k.ctx, "tcp", k.c.proc.Credentials.KafkaAddr)
	k.ok(err)
	k.Cleanup(func() { _ = conn.Close() })
	deadline, _ := k.ctx.Deadline()
	k.ok(conn.SetDeadline(deadline))
	c := kafkaConn{conn, k}
	kafkaCall[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	k.wantCode("log in", kafkaCall[*kmsg.SASLAuthenticateResponse](c, &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00any\x00" + key)}).ErrorCode, nil)
	return c
}

func (c kafkaConn) send(req kmsg.Request) {
	c.k.Helper()
	_, err := c.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, 0))
	c.k.ok(err)
}

func kafkaCall[Response kmsg.Response](c kafkaConn, req kmsg.Request) Response {
	c.k.Helper()
	resp, err := c.exchange(req)
	c.k.ok(err)
	return resp.(Response)
}

// exchange returns io.EOF if the server closes the connection instead of responding.
func (c kafkaConn) exchange(req kmsg.Request) (kmsg.Response, error) {
	c.k.Helper()
	c.send(req)
	frame, err := readKafkaFrame(c)
	if err != nil {
		return nil, err
	}
	return decodeKafkaResponse(req, frame)
}

// readKafkaFrame returns a request or response with its size.
func readKafkaFrame(from io.Reader) ([]byte, error) {
	frame := make([]byte, 4)
	if _, err := io.ReadFull(from, frame); err != nil {
		return nil, err
	}
	frame = slices.Concat(frame, make([]byte, binary.BigEndian.Uint32(frame)))
	_, err := io.ReadFull(from, frame[4:])
	return frame, err
}

func decodeKafkaResponse(req kmsg.Request, frame []byte) (kmsg.Response, error) {
	resp, body := req.ResponseKind(), frame[8:]
	if resp.IsFlexible() && kmsg.Key(req.Key()) != kmsg.ApiVersions {
		body = body[1:] // the header's tagged fields
	}
	return resp, resp.ReadFrom(body)
}

func produceRequest(acks int16, timeoutMillis int32, batch []byte) *kmsg.ProduceRequest {
	return &kmsg.ProduceRequest{Version: 8, Acks: acks, TimeoutMillis: timeoutMillis, Topics: []kmsg.ProduceRequestTopic{
		{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}},
	}}
}

func fetchRequest(offset int64) *kmsg.FetchRequest {
	return &kmsg.FetchRequest{Version: 11, MaxBytes: 1 << 20, SessionID: -1, SessionEpoch: -1, Topics: []kmsg.FetchRequestTopic{
		{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{{FetchOffset: offset, PartitionMaxBytes: 1 << 20}}},
	}}
}

// A producer without idempotence has several requests in flight when the rate refuses the first. They are large, so the gateway
// closes with unread input, which must not destroy its response.
func kafkaNothingOvertakesARefusedRequest(k *kafkaCluster) {
	k.create("t", 1)
	k.c.override(k.T, `{"max_msgs_per_sec":10,"msgs_burst":20,"max_payload_bytes":1000}`)
	k.c.settle(k.T)
	c := k.connect(k.c.full)
	produce := func(records, size int) *kmsg.ProduceRequest {
		return produceRequest(-1, 100, rawBatch(-1, -1, records, strings.Repeat("1", size)))
	}
	code := func(resp kmsg.Response) int16 { return resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode }
	k.wantCode("an oversized record", code(kafkaCall[kmsg.Response](c, produce(1, 2000))), kerr.MessageTooLarge)
	k.wantCode("a large batch on the same connection", code(kafkaCall[kmsg.Response](c, produce(20_000, 1))), nil)

	request := produce(100, 500)
	for range 5 {
		c.send(request)
	}
	frame, err := readKafkaFrame(c)
	k.ok(err)
	refusal, err := decodeKafkaResponse(request, frame)
	k.ok(err)
	k.wantCode("the first request beyond the overdraft", code(refusal), kerr.NotEnoughReplicas)
	_, err = readKafkaFrame(c)
	k.wantErr("the requests behind it", err, io.EOF)
}

// All batches but the first must wait for the rate, and for longer than their timeout.
func kafkaUnackedRecordsOutliveTheirProducer(k *kafkaCluster) {
	k.create("t", 1)
	k.c.override(k.T, `{"max_msgs_per_sec":200,"msgs_burst":100}`)
	k.c.settle(k.T)
	c := k.connect(k.c.produce)
	for range 5 {
		c.send(produceRequest(0, 1, rawBatch(-1, -1, 100, "1")))
	}
	k.ok(c.Close())
	testkit.Eventually(k, time.Minute, "all records", func() bool { return k.offsetAt("t", -1) == 500 })
}

// The burst covers fewer requests than the consumer sends, and hardly refills.
func kafkaIdleConsumersLeaveTheRequestRate(k *kafkaCluster) {
	k.create("t", 1)
	k.c.override(k.T, `{"max_req_per_sec":0.01,"req_burst":5}`)
	k.c.settle(k.T)
	c, req := k.connect(k.c.consume), fetchRequest(0)
	req.MaxWaitMillis, req.MinBytes = 300, 1
	for i := range 8 {
		if resp := kafkaCall[*kmsg.FetchResponse](c, req); resp.ThrottleMillis > 0 {
			k.Fatalf("fetch %d is throttled", i)
		}
	}
	if r := k.c.call(k, "POST", "/api/v1/push", items("t", "", "a", 1)); r.status >= 300 {
		k.Errorf("a push beside the idle consumer: %d %s", r.status, r.body)
	}
}

func kafkaRequestVersions(k *kafkaCluster) {
	k.wantCode("create", k.tryCreate(k.client, "t", 1, "retention.ms", "60000"), nil)
	k.fill("t", 0, 2)
	c, fetch := k.connect(k.c.full), fetchRequest(0)
	if resp := kafkaCall[*kmsg.FetchResponse](c, fetch); resp.ErrorCode != 0 || len(resp.Topics[0].Partitions[0].RecordBatches) == 0 {
		k.Errorf("a full fetch with the session id -1: %+v", resp)
	}
	fetch.SessionID, fetch.SessionEpoch = 5, 1
	k.wantCode("an incremental fetch", kafkaCall[*kmsg.FetchResponse](c, fetch).ErrorCode, kerr.FetchSessionIDNotFound)

	kafkaCall[*kmsg.OffsetCommitResponse](c, &kmsg.OffsetCommitRequest{Version: 1, Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 2}}},
	}})
	if got := k.committed("g"); got != 2 {
		k.Errorf("OffsetCommit 1 stored %d", got)
	}

	found := kafkaCall[*kmsg.FindCoordinatorResponse](c, &kmsg.FindCoordinatorRequest{Version: 4, CoordinatorKeys: []string{"g", "h"}}).Coordinators
	if len(found) != 2 || found[1].Key != "h" || found[1].Port <= 0 {
		k.Errorf("coordinators %+v", found)
	}

	id := kafkaCall[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{Version: 10}).Topics[0].TopicID
	byID := kafkaCall[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{TopicID: [16]byte{1}}, {TopicID: id}}}).Topics
	if k.wantCode("an unknown topic id", byID[0].ErrorCode, kerr.UnknownTopicID); id == [16]byte{} || *byID[1].Topic != "t" {
		k.Errorf("the topic %x is %+v", id, byID[1])
	}

	for want, configs := range map[string][]kmsg.AlterConfigsRequestResourceConfig{
		"5000": {{Name: "retention.ms", Value: new("5000")}},
		"-1":   {{Name: "segment.ms", Value: new("1000")}}, // the request replaces all settings
	} {
		altered := kafkaCall[*kmsg.AlterConfigsResponse](c, &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t", Configs: configs},
		}})
		if k.wantCode("AlterConfigs", altered.Resources[0].ErrorCode, nil); k.setting("t", "retention.ms") != want {
			k.Errorf("retention.ms is %s, want %s", k.setting("t", "retention.ms"), want)
		}
	}

	topics := []kmsg.OffsetFetchRequestGroupTopic{{Topic: "t", Partitions: []int32{0}}}
	groups := kafkaCall[*kmsg.OffsetFetchResponse](c, &kmsg.OffsetFetchRequest{Version: 8, Groups: []kmsg.OffsetFetchRequestGroup{{Group: "g"}, {Group: "h", Topics: topics}}}).Groups
	if groups[0].Topics[0].Partitions[0].Offset != 2 || groups[1].Topics[0].Partitions[0].Offset != -1 {
		k.Errorf("the offsets of two groups: %+v", groups)
	}

	for _, want := range []error{nil, kerr.UnknownTopicID} {
		deleted := kafkaCall[*kmsg.DeleteTopicsResponse](c, &kmsg.DeleteTopicsRequest{Version: 6, Topics: []kmsg.DeleteTopicsRequestTopic{{TopicID: id}}})
		k.wantCode("delete by id", deleted.Topics[0].ErrorCode, want)
	}
}

func kafkaFetchByTopicID(k *kafkaCluster) {
	c := k.connect(k.c.full)
	create := func(records int) [16]byte {
		k.create("t", 1)
		k.produceRaw("t", time.Minute, rawBatch(-1, -1, records, "1"))
		return kafkaCall[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{Version: 10}).Topics[0].TopicID
	}
	fetch := func(c kafkaConn, id [16]byte, want error, end int64) {
		k.Helper()
		req := fetchRequest(0)
		req.Version, req.Topics[0].TopicID = 13, id
		topic := kafkaCall[*kmsg.FetchResponse](c, req).Topics[0]
		p := topic.Partitions[0]
		if k.wantCode("fetch", p.ErrorCode, want); topic.TopicID != id || p.HighWatermark != end || len(p.RecordBatches) > 0 != (want == nil) {
			k.Errorf("the topic %x has %+v, want the end %d", id, topic, end)
		}
	}
	first := create(2)
	fetch(c, [16]byte{1}, kerr.UnknownTopicID, -1)
	fetch(c, [16]byte{}, kerr.UnknownTopicID, -1)
	fetch(c, first, nil, 2)

	other := newKafkaCluster(k.T, k.c.newCluster(k.T, ""))
	other.create("t", 1)
	fetch(other.connect(other.c.full), first, kerr.UnknownTopicID, -1)

	kafkaCall[*kmsg.DeleteTopicsResponse](c, &kmsg.DeleteTopicsRequest{TopicNames: []string{"t"}})
	second := create(3)
	fetch(c, first, kerr.UnknownTopicID, -1) // the connection remembers its name
	fetch(c, second, nil, 3)
}

func (k *kafkaCluster) setting(topic, name string) string {
	k.Helper()
	configs := kafkaRequest[*kmsg.DescribeConfigsResponse](k, k.client, &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, ConfigNames: []string{name}},
	}}).Resources[0].Configs
	if len(configs) != 1 {
		k.Fatalf("%s is described as %+v", name, configs)
	}
	return *configs[0].Value
}

func kafkaResponsesAreComplete(k *kafkaCluster) {
	k.c.override(k.T, `{"max_retention_seconds":60}`)
	k.c.settle(k.T)
	created := kafkaRequest[*kmsg.CreateTopicsResponse](k, k.client, &kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "t", NumPartitions: 1}}})
	for _, name := range []string{"retention.ms", "min.insync.replicas"} {
		want := k.setting("t", name)
		if !slices.ContainsFunc(created.Topics[0].Configs, func(c kmsg.CreateTopicsResponseTopicConfig) bool { return c.Name == name && *c.Value == want }) {
			k.Errorf("CreateTopics does not return %s=%s", name, want)
		}
	}

	const read, describe, describeConfigs = 1 << kmsg.ACLOperationRead, 1 << kmsg.ACLOperationDescribe, 1 << kmsg.ACLOperationDescribeConfigs
	c := k.connect(k.c.consume)
	metadata := kafkaCall[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{Version: 8, IncludeClusterAuthorizedOperations: true, IncludeTopicAuthorizedOperations: true})
	cluster := kafkaCall[*kmsg.DescribeClusterResponse](c, &kmsg.DescribeClusterRequest{IncludeClusterAuthorizedOperations: true})
	groups := kafkaCall[*kmsg.DescribeGroupsResponse](c, &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{"g"}, IncludeAuthorizedOperations: true})
	got := []int32{metadata.AuthorizedOperations, cluster.ClusterAuthorizedOperations, metadata.Topics[0].AuthorizedOperations, groups.Groups[0].AuthorizedOperations}
	if want := []int32{describe | describeConfigs, describe | describeConfigs, read | describe | describeConfigs, read | describe}; !slices.Equal(got, want) {
		k.Errorf("a consumer's operations on the cluster (twice), a topic and a group: %b, want %b", got, want)
	}
}

func kafkaDeleteRecords(k *kafkaCluster) {
	k.create("t", 1)
	for range 2 {
		k.produceRaw("t", time.Minute, rawBatch(-1, -1, 3, "1"))
	}
	deleteBefore := func(key string, partition int32, offset int64) kmsg.DeleteRecordsResponseTopicPartition {
		return kafkaCall[*kmsg.DeleteRecordsResponse](k.connect(key), &kmsg.DeleteRecordsRequest{Version: 2, Topics: []kmsg.DeleteRecordsRequestTopic{
			{Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: partition, Offset: offset}}},
		}}).Topics[0].Partitions[0]
	}
	k.wantCode("as a consumer", deleteBefore(k.c.consume, 0, 3).ErrorCode, kerr.TopicAuthorizationFailed)
	k.wantCode("as another tenant", deleteBefore(k.c.newCluster(k.T, "").full, 0, 3).ErrorCode, kerr.UnknownTopicOrPartition)
	k.wantCode("an unknown partition", deleteBefore(k.c.full, 1, 0).ErrorCode, kerr.UnknownTopicOrPartition)
	k.wantCode("beyond the end", deleteBefore(k.c.full, 0, 7).ErrorCode, kerr.OffsetOutOfRange)
	if got := deleteBefore(k.c.full, 0, 3); got.ErrorCode != 0 || got.LowWatermark != 3 || k.offsetAt("t", -2) != 3 {
		k.Errorf("deleted %+v, and the topic starts at %d", got, k.offsetAt("t", -2))
	}
	for offset, want := range map[int64]error{2: kerr.OffsetOutOfRange, 3: nil} {
		k.wantCode("fetch", kafkaCall[*kmsg.FetchResponse](k.connect(k.c.full), fetchRequest(offset)).Topics[0].Partitions[0].ErrorCode, want)
	}
}
