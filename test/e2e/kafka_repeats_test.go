//go:build system

package e2e

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// kafkaReads lists the requests that change nothing beyond their connection.
var kafkaReads = []kmsg.Key{
	kmsg.ApiVersions, kmsg.SASLHandshake, kmsg.SASLAuthenticate, kmsg.DescribeCluster, kmsg.FindCoordinator, kmsg.DescribeConfigs, kmsg.Fetch,
	kmsg.ListOffsets, kmsg.OffsetForLeaderEpoch, kmsg.OffsetFetch, kmsg.ListGroups, kmsg.DescribeGroups,
}

// kafkaWrite says what a write does when it is repeated. Each state is a line of kafkaCluster.state.
type kafkaWrite struct {
	write    kmsg.Request
	state    string // after the write, and after its retry
	retryErr error

	newer     kmsg.Request
	lateState string // after the newer call, followed by the write
	lateErr   error
}

// kafkaWrites expects the topic t with the record "a", the group h with the offset 0, and the group g, whose only member waits
// for its assignment in generation 1.
func kafkaWrites(member string) []kafkaWrite {
	produce := func(sequence int32, value string) kmsg.Request {
		return produceRequest(-1, 1, rawBatch(7, sequence, 1, value))
	}
	commit := func(offset int64) kmsg.Request {
		return &kmsg.OffsetCommitRequest{Version: 7, Group: "h", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}},
		}}
	}
	create := func(topic string) kmsg.Request {
		return &kmsg.CreateTopicsRequest{Version: 4, Topics: []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: 1, ReplicationFactor: 1}}}
	}
	grow := func(topic string, n int32) kmsg.Request {
		return &kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: n}}}
	}
	replace := &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
		Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: new("3600000")}},
	}}}
	alter := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: new("7200000")}},
	}}}
	autoCreate := &kmsg.MetadataRequest{Version: 4, AllowAutoTopicCreation: true, Topics: []kmsg.MetadataRequestTopic{{Topic: new("u")}}}
	truncate := &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{{Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 1}}}}}
	deleteOffset := &kmsg.OffsetDeleteRequest{Group: "h", Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}}}
	assign := &kmsg.SyncGroupRequest{Group: "g", MemberID: member, Generation: 1}
	leave := &kmsg.LeaveGroupRequest{Group: "g", MemberID: member}
	const waiting, gone = "g: CompletingRebalance 1", "g: Dead 0"
	return []kafkaWrite{
		{produce(1, "b"), "records: [a b]", nil, produce(2, "c"), "records: [a b c]", nil},
		{&kmsg.InitProducerIDRequest{}, "records: [a]", nil, produce(1, "b"), "records: [a b]", nil},
		{joinRequest(member, "sticky"), waiting, nil, leave, gone, kerr.UnknownMemberID},
		{assign, "g: Stable 1", nil, joinRequest(member, "sticky"), waiting, kerr.IllegalGeneration},
		{&kmsg.HeartbeatRequest{Group: "g", MemberID: member, Generation: 1}, waiting, nil, leave, gone, kerr.UnknownMemberID},
		{leave, gone, kerr.UnknownMemberID, joinRequest("", "range"), waiting, kerr.UnknownMemberID},
		{autoCreate, "partitions of u: 1", nil, grow("u", 2), "partitions of u: 2", nil},
		{create("u"), "partitions of u: 1", kerr.TopicAlreadyExists, grow("u", 2), "partitions of u: 2", kerr.TopicAlreadyExists},
		{grow("t", 2), "partitions of t: 2", kerr.InvalidPartitions, grow("t", 3), "partitions of t: 3", kerr.InvalidPartitions},
		{truncate, "records: []", nil, produce(1, "b"), "records: [b]", nil},

		// The protocol gives these no version, so the last to arrive wins.
		{commit(1), "h: 1", nil, commit(0), "h: 1", nil},
		{replace, "retention: 3600000", nil, alter, "retention: 3600000", nil},
		{alter, "retention: 7200000", nil, replace, "retention: 7200000", nil},
		{deleteOffset, "h: -1", kerr.GroupIDNotFound, commit(1), "h: -1", nil},
		{&kmsg.DeleteGroupsRequest{Groups: []string{"h"}}, "h: -1", kerr.GroupIDNotFound, commit(1), "h: -1", nil},
		{&kmsg.DeleteTopicsRequest{TopicNames: []string{"t"}}, "partitions of t: 0", kerr.UnknownTopicOrPartition, create("t"), "partitions of t: 0", nil},
	}
}

func joinRequest(member, protocol string) kmsg.Request {
	return &kmsg.JoinGroupRequest{
		Version: 3, Group: "g", MemberID: member, SessionTimeoutMillis: 300_000, RebalanceTimeoutMillis: 300_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: protocol}, {Name: "common"}},
	}
}

func kafkaWritesCanBeRepeated(k *kafkaCluster) {
	covered := slices.Clone(kafkaReads)
	for i, w := range kafkaWrites("") {
		covered = append(covered, kmsg.Key(w.write.Key()))
		k.Run(kmsg.NameForKey(w.write.Key()), func(t *testing.T) {
			t.Parallel()
			k := newKafkaCluster(t, k.c.newCluster(t, ""))
			k.create("t", 1)
			k.wantResult("produce", k.connect(k.c.full), produceRequest(-1, 30_000, rawBatch(7, 0, 1, "a")), nil)
			k.wantCode("commit", k.commit("h", "", -1, "t", 0), nil)
			k.repeat(kafkaWrites(kafkaCall[*kmsg.JoinGroupResponse](k.connect(k.c.full), joinRequest("", "range")).MemberID)[i])
		})
	}
	for _, api := range kafkaRequest[*kmsg.ApiVersionsResponse](k, k.client, &kmsg.ApiVersionsRequest{}).ApiKeys {
		if !slices.Contains(covered, kmsg.Key(api.ApiKey)) {
			k.Errorf("%s needs a row in kafkaWrites, or an entry in kafkaReads", kmsg.NameForKey(api.ApiKey))
		}
	}
}

func (k *kafkaCluster) repeat(w kafkaWrite) {
	before := k.state()
	refused := kafkaCall[kmsg.Response](k.connect(k.exhaustedKey()), w.write)
	if codes := errorCodes(reflect.ValueOf(refused)); codes == nil || !kerr.IsRetriable(kerr.ErrorForCode(codes[0])) || !slices.Equal(k.state(), before) {
		k.Fatalf("over the rate: the codes are %v, and %q has become %q", codes, before, k.state())
	}
	step := func(what string, c kafkaConn, want error, line string) {
		k.wantResult(what, c, w.write, want)
		if state := k.state(); !slices.Contains(state, line) {
			k.Fatalf("%s: %q lacks %q", what, state, line)
		}
	}
	old, current := k.connect(k.c.full), k.connect(k.c.full)
	step("the write", old, nil, w.state)
	step("a retry after a lost response", k.connect(k.c.full), w.retryErr, w.state)
	k.wantResult("a newer call", current, w.newer, nil)
	newer := k.state()
	step("a retry after the newer call", current, w.lateErr, w.lateState)
	if !slices.Equal(k.state(), newer) {
		k.wantResult("the newer call again", current, w.newer, nil)
	}
	step("a late request", old, w.lateErr, w.lateState)
}

func (k *kafkaCluster) wantResult(what string, c kafkaConn, req kmsg.Request, want error) {
	k.Helper()
	k.wantCode(what, append(errorCodes(reflect.ValueOf(kafkaCall[kmsg.Response](c, req))), 0)[0], want)
}

// state describes what kafkaWrites can change.
func (k *kafkaCluster) state() []string {
	c, g := k.connect(k.c.full), k.describe("g")
	defer c.Close()
	offsets := &kmsg.OffsetFetchRequest{Version: 1, Group: "h", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}}}
	lines := []string{
		fmt.Sprint("records: ", k.storedValues("t")), fmt.Sprintf("g: %s %d", g.State, len(g.Members)),
		fmt.Sprint("h: ", kafkaCall[*kmsg.OffsetFetchResponse](c, offsets).Topics[0].Partitions[0].Offset),
	}
	topics := &kmsg.MetadataRequest{Version: 4, Topics: []kmsg.MetadataRequestTopic{{Topic: new("t")}, {Topic: new("u")}}}
	for _, t := range kafkaCall[*kmsg.MetadataResponse](c, topics).Topics {
		lines = append(lines, fmt.Sprintf("partitions of %s: %d", *t.Topic, len(t.Partitions)))
	}
	for _, config := range kafkaCall[*kmsg.DescribeConfigsResponse](c, &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t", ConfigNames: []string{"retention.ms"}},
	}}).Resources[0].Configs {
		lines = append(lines, "retention: "+*config.Value)
	}
	return lines
}

// storedValues returns the values in partition 0, which must be text.
func (k *kafkaCluster) storedValues(topic string) (values []string) {
	k.Helper()
	r := k.c.call(k, "POST", "/api/v1/fetch", m{"entries": []m{{"queue": topic, "offset": max(0, k.offsetAt(topic, -2))}}})
	if r.status != 200 {
		k.Fatalf("fetch: %d %s", r.status, r.body)
	}
	type entry struct{ Records []struct{ Payload string } }
	for _, record := range decode[struct{ Entries []entry }](k, r.body).Entries[0].Records {
		values = append(values, record.Payload)
	}
	return values
}

// exhaustedKey returns a key whose every request is over its rate.
func (k *kafkaCluster) exhaustedKey() string {
	key := k.c.newKey(k.T, k.c.id, []string{"produce", "consume", "admin"})
	k.c.exec(k.T, `UPDATE queengate.api_keys SET max_req_per_sec = 0.001, req_burst = 1 WHERE hash = sha256(convert_to($1, 'UTF8'))`, key)
	k.c.settle(k.T)
	c := k.connect(key)
	for range 10 { // heartbeats may take the rate into debt
		if kafkaCall[*kmsg.HeartbeatResponse](c, &kmsg.HeartbeatRequest{Version: 1, Group: "none"}).ThrottleMillis > 0 {
			return key
		}
	}
	k.Fatal("the key's rate refuses nothing")
	return ""
}
