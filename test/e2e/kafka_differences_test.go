//go:build system && long

package e2e

// kafkaDifferences lists the differences from Apache Kafka that TestKafkaOracle allows, under the words with which
// docs/reference/kafka-protocol.md explains them. Each is a regular expression for a line of differingFields.
var kafkaDifferences = map[string][]string{
	"OAUTHBEARER": {`SASLHandshake .*: SupportedMechanisms is \[PLAIN OAUTHBEARER\], not \[PLAIN\]`},
	"ACLs, quotas, share groups": { // so nobody may alter the cluster, or the settings of a group
		`(DescribeCluster|Metadata) operations: (Cluster)?AuthorizedOperations is 5408, not 8096`,
		`DescribeGroups stable: Groups\[g\].AuthorizedOperations is 328, not 3400`,
	},

	"Any queue name":                  {`CreateTopics validation: Topics\[with space\].*`},
	"automatic creation is immediate": {`Metadata automatic creation: Topics\[automatic\].(ErrorCode is NONE|TopicID is set|Partitions\[0\] is present), .*`},
	"Replication factor":              {`CreateTopics validation: Topics\[replicas\].*`},
	"Default retention":               {`CreateTopics validation: Topics\[(defaults|compacted)\].Configs\[retention.ms\].Value is "-1", not "604800000"`},
	"max.message.bytes":               {`.*Configs\[max.message.bytes\].Value is "16777216", not "1048588"`},
	"Described settings": {
		`(CreateTopics|DescribeConfigs) \w+: \w+\[(t|defaults|compacted)\].Configs\[[a-z0-9.]+\]( is absent, not present|.ReadOnly is true, not false)`,
		`.*Configs\[min.insync.replicas\].Source is (5|DEFAULT_CONFIG), not (3|DYNAMIC_DEFAULT_BROKER_CONFIG)`,
	},

	"Leader epochs":   {`(Metadata|ListOffsets) .*LeaderEpoch is \d+, not 0`},
	"feature levels":  {`ApiVersions before login: (Finalized|Supported)Features.* is (absent|-1), .*`},
	"broker settings": {`DescribeConfigs broker: Resources\[1\].Configs\[node.id\] is absent, not present`},
	"Produce's log start and append time": {
		`Produce .*LogStartOffset is -1, not \d`,
		`Produce retry: .*LogAppendTime is -1, not \d+`,
	},
	"a deleted or validated topic's id": {`(DeleteTopics by name|CreateTopics validation): .*TopicID is 0, not set`},

	"A Produce error that clients retry": {
		`Produce wrong checksum: connection is closed, not absent`,
	},
	"A gap in sequence numbers": {`Produce sequence gap: .*(BaseOffset is 2, not -1|ErrorCode is NONE, not OUT_OF_ORDER_SEQUENCE_NUMBER)`},
	"Has no sessions":           {`Fetch new session: SessionID is 0, not set`},
	"from the exact offset": {
		`Fetch within a batch: .*RecordBatches is \[3@5:=text\[\]\], not \[2@.*`,
		`Fetch one byte: .*RecordBatches is \[0@0:k={"a":1}\[{h v}\]\], not \[0@.* 1@.*`,
	},
	"Offsets by time": {`ListOffsets past: .*Timestamp is now, not \d+`},
	"low watermark can be below the requested offset": {`DeleteRecords within a batch: .*LowWatermark is 2, not 3`},

	"A commit beyond the end": {`OffsetCommit beyond the end: .*ErrorCode is OFFSET_OUT_OF_RANGE, not NONE`},
	"A group without members": {
		`DescribeGroups without members: Groups\[h\].ProtocolType is "consumer", not ""`,
		`OffsetCommit unknown group: .*ErrorCode is UNKNOWN_MEMBER_ID, not ILLEGAL_GENERATION`,
	},
}
