//go:build system || long

package e2e

import (
	"context"
	"errors"
	"hash/crc32"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

// kafkaCluster is a cluster with a franz-go client that has all scopes.
type kafkaCluster struct {
	*testing.T
	c      *cluster
	ctx    context.Context
	client *kgo.Client
}

func newKafkaCluster(t *testing.T, c *cluster) *kafkaCluster {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	k := &kafkaCluster{T: t, c: c, ctx: ctx}
	k.client = k.dial(c.full)
	return k
}

func (k *kafkaCluster) dial(key string, opts ...kgo.Opt) *kgo.Client {
	return k.dialWith(append(opts, kgo.SASL(plain.Auth{User: "any", Pass: key}.AsMechanism()))...)
}

func (k *kafkaCluster) dialWith(opts ...kgo.Opt) *kgo.Client {
	k.Helper()
	client, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(k.c.proc.Credentials.KafkaAddr), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(100 * time.Millisecond), kgo.FetchMaxWait(time.Second), kgo.HeartbeatInterval(200 * time.Millisecond),
	}, opts...)...)
	k.ok(err)
	k.Cleanup(client.Close)
	return client
}

func (k *kafkaCluster) ok(err error) {
	k.Helper()
	if err != nil {
		k.Fatal(err)
	}
}

// wantCode requires the error code of want, or none for nil.
func (k *kafkaCluster) wantCode(what string, code int16, want error) {
	k.Helper()
	k.wantErr(what, kerr.ErrorForCode(code), want)
}

func (k *kafkaCluster) wantErr(what string, got, want error) {
	k.Helper()
	if !errors.Is(got, want) {
		k.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// kafkaRequest sends one request as it is.
func kafkaRequest[Response kmsg.Response](k *kafkaCluster, client *kgo.Client, req kmsg.Request) Response {
	k.Helper()
	resp, err := client.SeedBrokers()[0].Request(k.ctx, req)
	k.ok(err)
	return resp.(Response)
}

// tryCreate creates a topic; configs are names and values in turn.
func (k *kafkaCluster) tryCreate(client *kgo.Client, name string, partitions int32, configs ...string) int16 {
	k.Helper()
	topic := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: partitions, ReplicationFactor: 3}
	for pair := range slices.Chunk(configs, 2) {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: pair[0], Value: &pair[1]})
	}
	req := &kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{topic}}
	return kafkaRequest[*kmsg.CreateTopicsResponse](k, client, req).Topics[0].ErrorCode
}

func (k *kafkaCluster) create(name string, partitions int32) {
	k.Helper()
	k.wantCode("create "+name, k.tryCreate(k.client, name, partitions), nil)
}

// fill writes n records to a partition.
func (k *kafkaCluster) fill(topic string, partition int32, n int) {
	k.Helper()
	records := make([]*kgo.Record, n)
	for i := range records {
		records[i] = &kgo.Record{Topic: topic, Partition: partition, Value: []byte("1")}
	}
	k.ok(k.client.ProduceSync(k.ctx, records...).FirstErr())
}

// poll reads until it has at least n records.
func (k *kafkaCluster) poll(client *kgo.Client, n int) (records []*kgo.Record) {
	k.Helper()
	for len(records) < n {
		fetches := client.PollFetches(k.ctx)
		k.ok(fetches.Err())
		records = append(records, fetches.Records()...)
	}
	return records
}

// rawBatch encodes n records of an idempotent producer, or with producer -1 of another.
func rawBatch(producer int64, sequence int32, n int, value string) []byte {
	b := kmsg.RecordBatch{Magic: 2, ProducerID: producer, FirstSequence: sequence, NumRecords: int32(n), LastOffsetDelta: int32(n - 1)}
	for i := range n {
		r := kmsg.Record{OffsetDelta: int32(i), Value: []byte(value)}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
	}
	b.Length = int32(len(b.AppendTo(nil)) - 12)
	b.CRC = int32(crc32.Checksum(b.AppendTo(nil)[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b.AppendTo(nil)
}

// produceRaw sends batch i to partition i, on a new connection.
func (k *kafkaCluster) produceRaw(topic string, timeout time.Duration, batches ...[]byte) (_ []kmsg.ProduceResponseTopicPartition, throttle int32) {
	k.Helper()
	req := &kmsg.ProduceRequest{TimeoutMillis: int32(timeout.Milliseconds()), Topics: []kmsg.ProduceRequestTopic{{Topic: topic}}}
	for i, b := range batches {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.ProduceRequestTopicPartition{Partition: int32(i), Records: b})
	}
	client := k.dial(k.c.full)
	resp := kafkaRequest[*kmsg.ProduceResponse](k, client, req)
	if message := resp.Topics[0].Partitions[0].ErrorMessage; message != nil && strings.Contains(*message, "needs one retry") {
		resp = kafkaRequest[*kmsg.ProduceResponse](k, client, req)
	}
	return resp.Topics[0].Partitions, resp.ThrottleMillis
}

// commit commits an offset of partition 0 and returns the error code.
func (k *kafkaCluster) commit(group, member string, generation int32, topic string, offset int64) int16 {
	k.Helper()
	return kafkaRequest[*kmsg.OffsetCommitResponse](k, k.client, &kmsg.OffsetCommitRequest{
		Group: group, MemberID: member, Generation: generation,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, Metadata: new("note")}}}},
	}).Topics[0].Partitions[0].ErrorCode
}

// committed returns the sum of a group's committed offsets in all topics.
func (k *kafkaCluster) committed(group string) (sum int64) {
	k.Helper()
	resp := kafkaRequest[*kmsg.OffsetFetchResponse](k, k.client, &kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{{Group: group}}}).Groups[0]
	k.wantCode("fetch offsets", resp.ErrorCode, nil)
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			sum += p.Offset
		}
	}
	return sum
}

func (k *kafkaCluster) describe(group string) kmsg.DescribeGroupsResponseGroup {
	k.Helper()
	return kafkaRequest[*kmsg.DescribeGroupsResponse](k, k.client, &kmsg.DescribeGroupsRequest{Groups: []string{group}}).Groups[0]
}
