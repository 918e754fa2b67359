//go:build system && long

package e2e

import (
	"hash/crc32"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The requests of TestKafkaOracle. Each sets the fields of all its versions.

// oracleTime is the timestamp of the records: two hours ago, which is within their retention and unlike the time of storing.
var oracleTime = time.Now().Add(-2 * time.Hour).UnixMilli()

const oracleTimeout = 60_000

func (r *oracleRun) script() {
	r.logins()
	id := r.createTopics()
	r.describeTopics(id)
	r.produce()
	r.fetch(id)
	r.groups()
	r.offsets()
	r.settings()
	r.deletions(id)
}

func (r *oracleRun) logins() {
	dial := func() kafkaConn {
		conn, err := new(net.Dialer).DialContext(r.ctx, "tcp", r.c.proc.Credentials.KafkaAddr)
		r.ok(err)
		r.Cleanup(func() { _ = conn.Close() })
		return kafkaConn{conn, r.kafkaCluster}
	}
	versions := r.call(dial(), &kmsg.ApiVersionsRequest{ClientSoftwareName: "test", ClientSoftwareVersion: "1"}).(*kmsg.ApiVersionsResponse)
	versions.ApiKeys = nil // the guide lists ours
	r.note("before login", versions)
	r.note("PLAIN", r.call(dial(), &kmsg.SASLHandshakeRequest{Mechanism: "PLAIN"}))
	r.note("unknown mechanism", r.call(dial(), &kmsg.SASLHandshakeRequest{Mechanism: "GSSAPI"}))
	for what, password := range map[string]string{"right": r.c.full, "wrong": "wrong"} {
		c := dial()
		kafkaCall[kmsg.Response](c, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
		r.note(what+" password", r.call(c, &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00any\x00" + password)}))
	}
}

// createTopics leaves the topic t with two partitions, and returns its id.
func (r *oracleRun) createTopics() [16]byte {
	topic := func(name string, partitions int32, replicas int16, configs ...string) kmsg.CreateTopicsRequestTopic {
		t := kmsg.CreateTopicsRequestTopic{Topic: r.name(name), NumPartitions: partitions, ReplicationFactor: replicas}
		for pair := range slices.Chunk(configs, 2) {
			t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: pair[0], Value: &pair[1]})
		}
		return t
	}
	create := func(what string, validateOnly bool, topics ...kmsg.CreateTopicsRequestTopic) {
		r.ask(what, &kmsg.CreateTopicsRequest{TimeoutMillis: oracleTimeout, ValidateOnly: validateOnly, Topics: topics})
	}
	create("new", false, topic("t", 2, 1, "retention.ms", "86400000"))
	r.await(r.listOffsets("t", 1, -1), "].Offset", "0")
	r.await(r.listOffsets("t", 0, -1), "].Offset", "0")
	create("invalid", false, topic("t", 1, 1), topic("no-partitions", 0, 1), topic("control\n", 1, 1), topic("unknown-setting", 1, 1, "x", "1"),
		topic("bad-value", 1, 1, "retention.ms", "soon"))
	create("twice", true, topic("twice", 1, 1), topic("twice", 2, 1))
	create("validation", true, topic("defaults", -1, -1), topic("replicas", 1, 3), topic("with space", 1, 1), topic("compacted", 1, 1, "cleanup.policy", "compact"))
	return kafkaCall[*kmsg.MetadataResponse](r.conn, &kmsg.MetadataRequest{Version: 12, Topics: r.topics("t")}).Topics[0].TopicID
}

func (r *oracleRun) topics(names ...string) []kmsg.MetadataRequestTopic {
	topics := []kmsg.MetadataRequestTopic{}
	for _, name := range names {
		topics = append(topics, kmsg.MetadataRequestTopic{Topic: new(r.name(name))})
	}
	return topics
}

func (r *oracleRun) describeTopics(id [16]byte) {
	r.ask("all", &kmsg.MetadataRequest{})
	r.ask("none", &kmsg.MetadataRequest{Topics: r.topics()})
	r.ask("operations", &kmsg.MetadataRequest{Topics: r.topics("t"), IncludeClusterAuthorizedOperations: true, IncludeTopicAuthorizedOperations: true})
	r.ask("invalid", &kmsg.MetadataRequest{Topics: r.topics("control\n"), AllowAutoTopicCreation: true})
	if r.version(kmsg.Metadata) >= 4 {
		r.ask("unknown", &kmsg.MetadataRequest{Topics: r.topics("unknown")})
	}
	if r.version(kmsg.Metadata) >= 12 {
		r.ask("by id", &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{TopicID: id}, {TopicID: [16]byte{9}}}})
	}
	r.ask("automatic creation", &kmsg.MetadataRequest{Topics: r.topics("automatic"), AllowAutoTopicCreation: true})
	r.await(r.listOffsets("automatic", 0, -1), "].Offset", "0")
	r.ask("plain", &kmsg.DescribeClusterRequest{})
	r.ask("operations", &kmsg.DescribeClusterRequest{IncludeClusterAuthorizedOperations: true})
}

// oracleBatch encodes two records of an idempotent producer, or with producer -1 of another.
func oracleBatch(producer int64, sequence int32) []byte {
	b := kmsg.RecordBatch{Magic: 2, ProducerID: producer, FirstSequence: sequence, NumRecords: 2, LastOffsetDelta: 1, FirstTimestamp: oracleTime, MaxTimestamp: oracleTime + 5}
	for _, r := range []kmsg.Record{
		{Key: []byte("k"), Value: []byte(`{"a":1}`), Headers: []kmsg.Header{{Key: "h", Value: []byte("v")}}},
		{OffsetDelta: 1, TimestampDelta64: 5, Value: []byte("text")},
	} {
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
	}
	b.Length = int32(len(b.AppendTo(nil)) - 12)
	b.CRC = int32(crc32.Checksum(b.AppendTo(nil)[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b.AppendTo(nil)
}

// produce leaves two batches in partition 0.
func (r *oracleRun) produce() {
	produce := func(what, topic string, partition int32, acks int16, batch []byte) {
		req := produceRequest(acks, oracleTimeout, batch)
		req.Topics[0].Topic, req.Topics[0].Partitions[0].Partition = r.name(topic), partition
		r.ask(what, req)
		r.noteClose("Produce " + what)
	}
	plain := oracleBatch(-1, -1)
	produce("first", "t", 0, -1, plain)
	produce("second", "t", 0, 1, plain)
	produce("unknown topic", "unknown", 0, -1, plain)
	produce("unknown partition", "t", 2, -1, plain)
	produce("invalid acks", "t", 0, 2, plain)
	produce("wrong checksum", "t", 0, -1, append(slices.Clone(plain[:len(plain)-2]), 'x', 0))
	produce("two batches", "t", 0, -1, slices.Concat(plain, plain))
	produce("no batch", "t", 0, -1, []byte{})

	initialize := &kmsg.InitProducerIDRequest{ProducerID: -1, ProducerEpoch: -1}
	r.await(initialize, "ErrorCode", "NONE")
	producer := r.ask("idempotent", initialize).(*kmsg.InitProducerIDResponse).ProducerID
	produce("idempotent", "t", 1, -1, oracleBatch(producer, 0))
	produce("retry", "t", 1, -1, oracleBatch(producer, 0))
	produce("sequence gap", "t", 1, -1, oracleBatch(producer, 7))
}

func (r *oracleRun) listOffsets(topic string, partition int32, timestamp int64) kmsg.Request {
	return &kmsg.ListOffsetsRequest{ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{{Topic: r.name(topic), Partitions: []kmsg.ListOffsetsRequestTopicPartition{
		{Partition: partition, CurrentLeaderEpoch: -1, Timestamp: timestamp},
	}}}}
}

func (r *oracleRun) fetchFrom(topic string, id [16]byte, partition int32, offset int64) *kmsg.FetchRequest {
	req, p := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = partition, offset, 1<<20
	req.ReplicaID, req.SessionEpoch = -1, -1
	req.Topics = []kmsg.FetchRequestTopic{{Topic: r.name(topic), TopicID: id, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	return req
}

func (r *oracleRun) fetch(id [16]byte) {
	for what, offset := range map[string]int64{"start": 0, "second batch": 2, "within a batch": 3, "end": 4, "beyond the end": 5, "negative": -1} {
		r.ask(what, r.fetchFrom("t", id, 0, offset))
	}
	r.ask("unknown partition", r.fetchFrom("t", id, 2, 0))
	r.ask("unknown topic", r.fetchFrom("unknown", [16]byte{9}, 0, 0))
	for what, change := range map[string]func(*kmsg.FetchRequest){
		"committed":       func(req *kmsg.FetchRequest) { req.IsolationLevel = 1 },
		"one byte":        func(req *kmsg.FetchRequest) { req.MaxBytes, req.Topics[0].Partitions[0].PartitionMaxBytes = 1, 1 },
		"new session":     func(req *kmsg.FetchRequest) { req.SessionEpoch = 0 },
		"unknown session": func(req *kmsg.FetchRequest) { req.SessionID, req.SessionEpoch = 5, 1 },
	} {
		req := r.fetchFrom("t", id, 0, 0)
		change(req)
		r.ask(what, req)
	}
	for what, timestamp := range map[string]int64{"end": -1, "start": -2, "past": 1, "future": time.Now().Add(time.Hour).UnixMilli()} {
		r.ask(what, r.listOffsets("t", 0, timestamp))
	}
	r.ask("unknown partition", r.listOffsets("t", 2, -1))
	r.ask("unknown topic", r.listOffsets("unknown", 0, -1))
	partitions := []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: -1}, {Partition: 1, CurrentLeaderEpoch: -1, LeaderEpoch: -1}, {Partition: 2, CurrentLeaderEpoch: -1}}
	r.ask("ends", &kmsg.OffsetForLeaderEpochRequest{ReplicaID: -1, Topics: []kmsg.OffsetForLeaderEpochRequestTopic{
		{Topic: r.name("t"), Partitions: partitions}, {Topic: r.name("unknown"), Partitions: partitions},
	}})
}

func (r *oracleRun) joinRequest(group, member string) *kmsg.JoinGroupRequest {
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{r.name("t")}}
	return &kmsg.JoinGroupRequest{
		Group: r.name(group), MemberID: member, SessionTimeoutMillis: 300_000, RebalanceTimeoutMillis: 300_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}},
	}
}

// join sends a JoinGroup, and calls the member that it returns by an alias.
func (r *oracleRun) join(what, alias string, req *kmsg.JoinGroupRequest) string {
	resp := r.call(r.conn, req).(*kmsg.JoinGroupResponse)
	if resp.MemberID != "" {
		r.aliases[resp.MemberID] = alias
	}
	r.note(what, resp)
	return resp.MemberID
}

func (r *oracleRun) sync(what, group, member string, generation int32) {
	r.ask(what, &kmsg.SyncGroupRequest{
		Group: r.name(group), MemberID: member, Generation: generation, ProtocolType: new("consumer"), Protocol: new("range"),
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: member, MemberAssignment: []byte("share")}},
	})
}

func (r *oracleRun) heartbeat(what, group, member string, generation int32) {
	r.ask(what, &kmsg.HeartbeatRequest{Group: r.name(group), MemberID: member, Generation: generation})
}

func (r *oracleRun) leave(what, group, member string) {
	r.ask(what, &kmsg.LeaveGroupRequest{Group: r.name(group), MemberID: member, Members: []kmsg.LeaveGroupRequestMember{{MemberID: member}}})
}

func (r *oracleRun) describeGroup(what, group string) {
	r.ask(what, &kmsg.DescribeGroupsRequest{Groups: []string{r.name(group)}, IncludeAuthorizedOperations: what == "stable"})
}

// groups takes the group g through one generation, and leaves it empty with a commit.
func (r *oracleRun) groups() {
	find := &kmsg.FindCoordinatorRequest{CoordinatorKey: r.name("g"), CoordinatorKeys: []string{r.name("g")}}
	r.await(find, "NodeID", "1")
	r.await(&kmsg.HeartbeatRequest{Group: r.name("g"), MemberID: "nobody"}, "ErrorCode", "UNKNOWN_MEMBER_ID") // the coordinator has loaded
	r.ask("group", find)
	for what, change := range map[string]func(*kmsg.JoinGroupRequest){
		"no group":      func(req *kmsg.JoinGroupRequest) { req.Group = "" },
		"short session": func(req *kmsg.JoinGroupRequest) { req.SessionTimeoutMillis = 1 },
		"no protocols":  func(req *kmsg.JoinGroupRequest) { req.Group, req.Protocols = "__refused", nil },
		"unknown group": func(req *kmsg.JoinGroupRequest) { req.MemberID = "nobody" },
	} {
		req := r.joinRequest("unknown", "")
		change(req)
		r.ask(what, req)
	}
	r.sync("unknown group", "unknown", "nobody", 1)
	r.heartbeat("unknown group", "unknown", "nobody", 1)
	r.leave("unknown group", "unknown", "nobody")
	r.describeGroup("unknown", "unknown")

	member := r.join("first", "member", r.joinRequest("g", ""))
	r.join("with its id", "member", r.joinRequest("g", member))
	r.await(&kmsg.DescribeGroupsRequest{Groups: []string{r.name("g")}}, "State", `"CompletingRebalance"`) // Kafka has committed the new group
	r.describeGroup("before the assignment", "g")
	r.heartbeat("before the assignment", "g", member, 1)
	r.commit("before the assignment", "g", member, 1, "t", 0, 1)
	r.sync("leader", "g", member, 1)
	r.describeGroup("stable", "g")
	other := r.joinRequest("g", "")
	other.Protocols[0].Name = "other"
	r.ask("other protocol", other)
	r.ask("unknown member", r.joinRequest("g", "nobody"))
	for what, sender := range map[string]struct {
		member     string
		generation int32
	}{"member": {member, 1}, "other generation": {member, 2}, "unknown member": {"nobody", 1}, "outsider": {"", -1}} {
		r.sync(what, "g", sender.member, sender.generation)
		r.heartbeat(what, "g", sender.member, sender.generation)
		r.commit(what, "g", sender.member, sender.generation, "t", 0, 2)
	}
	r.ask("all", &kmsg.ListGroupsRequest{})
	r.ask("other state", &kmsg.ListGroupsRequest{StatesFilter: []string{"Empty"}})
	r.ask("with members", &kmsg.DeleteGroupsRequest{Groups: []string{r.name("g")}})
	r.deleteOffset("subscribed", "g", "t", 0)
	r.leave("unknown member", "g", "nobody")
	r.leave("member", "g", member)
	r.describeGroup("empty", "g")
	r.ask("empty", &kmsg.ListGroupsRequest{StatesFilter: []string{"Empty"}})
	if r.version(kmsg.JoinGroup) >= 5 {
		r.staticMember()
	}
}

func (r *oracleRun) staticMember() {
	req := r.joinRequest("static", "")
	req.InstanceID = new("pod")
	first := r.join("static", "first", req)
	r.sync("static", "static", first, 1)
	r.join("static restart", "second", req)
	r.ask("fenced", &kmsg.HeartbeatRequest{Group: req.Group, MemberID: first, InstanceID: req.InstanceID, Generation: 1})
	r.describeGroup("static", "static")
	r.ask("by instance", &kmsg.LeaveGroupRequest{Group: req.Group, Members: []kmsg.LeaveGroupRequestMember{{InstanceID: req.InstanceID}}})
}

func (r *oracleRun) commit(what, group, member string, generation int32, topic string, partition int32, offset int64) {
	p := kmsg.OffsetCommitRequestTopicPartition{Partition: partition, Offset: offset, LeaderEpoch: -1, Metadata: new("note")}
	if what == "large metadata" {
		p.Metadata = new(string(make([]byte, 4097)))
	}
	r.ask(what, &kmsg.OffsetCommitRequest{
		Group: r.name(group), MemberID: member, Generation: generation, RetentionTimeMillis: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: r.name(topic), Partitions: []kmsg.OffsetCommitRequestTopicPartition{p}}},
	})
}

// fetchOffsets asks for some partitions of a topic, or without any for all topics.
func (r *oracleRun) fetchOffsets(what, group, topic string, partitions ...int32) {
	req := &kmsg.OffsetFetchRequest{Group: r.name(group), Groups: []kmsg.OffsetFetchRequestGroup{{Group: r.name(group)}}}
	if partitions != nil {
		req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: r.name(topic), Partitions: partitions}}
		req.Groups[0].Topics = []kmsg.OffsetFetchRequestGroupTopic{{Topic: r.name(topic), Partitions: partitions}}
	}
	r.ask(what, req)
}

func (r *oracleRun) deleteOffset(what, group, topic string, partition int32) {
	r.ask(what, &kmsg.OffsetDeleteRequest{Group: r.name(group), Topics: []kmsg.OffsetDeleteRequestTopic{
		{Topic: r.name(topic), Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: partition}}},
	}})
}

// offsets uses the group h, which never has members.
func (r *oracleRun) offsets() {
	r.commit("without a group", "h", "", -1, "t", 0, 3)
	r.commit("unknown topic", "h", "", -1, "unknown", 0, 1)
	r.commit("unknown partition", "h", "", -1, "t", 2, 1)
	r.commit("large metadata", "h", "", -1, "t", 0, 1)
	r.commit("unknown group", "unknown", "nobody", 1, "t", 0, 1)
	r.fetchOffsets("partitions", "h", "t", 0, 1, 2)
	r.fetchOffsets("all", "h", "")
	r.fetchOffsets("unknown topic", "h", "unknown", 0)
	r.fetchOffsets("unknown group", "unknown", "t", 0)
	r.describeGroup("without members", "h")
	r.commit("negative", "h", "", -1, "t", 0, -2)
	r.commit("after a negative one", "h", "", -1, "t", 0, 3)
	r.commit("beyond the end", "h", "", -1, "t", 0, 99)

	r.deleteOffset("unknown group", "unknown", "t", 0)
	r.deleteOffset("unknown topic", "h", "unknown", 0)
	r.deleteOffset("unknown partition", "h", "t", 2)
	r.deleteOffset("committed", "h", "t", 0)
	r.fetchOffsets("deleted", "h", "t", 0)
	r.ask("empty", &kmsg.DeleteGroupsRequest{Groups: []string{r.name("g"), r.name("unknown")}})
	r.fetchOffsets("deleted group", "g", "t", 0)
}

func (r *oracleRun) settings() {
	const topic = kmsg.ConfigResourceTypeTopic
	describe := func(name string, settings ...string) *kmsg.DescribeConfigsRequest {
		return &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: topic, ResourceName: r.name(name), ConfigNames: settings}}}
	}
	r.ask("all", describe("t"))
	r.ask("unknown topic", describe("unknown"))
	r.ask("broker", &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1", ConfigNames: []string{"node.id"}},
	}})
	for _, c := range []struct{ what, topic, setting, value string }{
		{"unknown topic", "unknown", "retention.ms", "1"},
		{"unknown setting", "t", "x", "1"},
		{"bad value", "t", "retention.ms", "soon"},
		{"retention", "t", "retention.ms", "90000000"},
	} {
		r.ask(c.what, &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{
			{ResourceType: topic, ResourceName: r.name(c.topic), Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: c.setting, Value: &c.value}}},
		}})
		r.ask(c.what, &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{
			{ResourceType: topic, ResourceName: r.name(c.topic), Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: c.setting, Value: &c.value}}},
		}})
	}
	r.await(describe("t", "retention.ms"), "Value", `"90000000"`)
	r.ask("changed", describe("t", "retention.ms", "x"))

	grow := func(what, name string, count int32) {
		r.ask(what, &kmsg.CreatePartitionsRequest{TimeoutMillis: oracleTimeout, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: r.name(name), Count: count}}})
	}
	grow("fewer", "t", 1)
	grow("as many", "t", 2)
	grow("unknown topic", "unknown", 2)
	grow("more", "t", 3)
	r.await(r.listOffsets("t", 2, -1), "].Offset", "0")
	r.ask("more partitions", &kmsg.MetadataRequest{Topics: r.topics("t")})
}

func (r *oracleRun) deletions(id [16]byte) {
	deleteRecords := func(what, topic string, partition int32, offset int64) {
		r.ask(what, &kmsg.DeleteRecordsRequest{TimeoutMillis: oracleTimeout, Topics: []kmsg.DeleteRecordsRequestTopic{
			{Topic: r.name(topic), Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: partition, Offset: offset}}},
		}})
	}
	deleteRecords("unknown topic", "unknown", 0, 0)
	deleteRecords("unknown partition", "t", 3, 0)
	deleteRecords("beyond the end", "t", 0, 5)
	deleteRecords("first batch", "t", 0, 2)
	r.ask("deleted", r.fetchFrom("t", id, 0, 0))
	r.ask("after a deletion", r.fetchFrom("t", id, 0, 2))
	r.ask("after a deletion", r.listOffsets("t", 0, -2))
	req := produceRequest(-1, oracleTimeout, oracleBatch(-1, -1))
	req.Topics[0].Topic = r.name("t")
	r.ask("after a deletion", req)
	deleteRecords("within a batch", "t", 0, 3)
	deleteRecords("all", "t", 0, -1)

	for what, topic := range map[string]string{"unknown": "unknown", "by name": "automatic"} {
		name := r.name(topic)
		r.ask(what, &kmsg.DeleteTopicsRequest{TimeoutMillis: oracleTimeout, TopicNames: []string{name}, Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: &name}}})
	}
	r.ask("by id", &kmsg.DeleteTopicsRequest{
		TimeoutMillis: oracleTimeout, TopicNames: []string{r.name("t")}, Topics: []kmsg.DeleteTopicsRequestTopic{{TopicID: id}, {TopicID: [16]byte{9}}},
	})
}
