//go:build system

package e2e

import (
	"bytes"
	"fmt"
	"math"
	"net/http"
	"reflect"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/testkit"
)

func kafkaRecordsComeBackUnchanged(k *kafkaCluster) {
	k.create("t", 2)
	var sent []*kgo.Record
	for _, codec := range []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		records := []*kgo.Record{
			{Key: []byte("k"), Value: []byte(`{"a": 1.0}`), Headers: []kgo.RecordHeader{{Key: "trace", Value: []byte("x")}}},
			{Key: []byte{}, Value: []byte(" 1\n")},
			{Key: []byte{0xff, 0}, Value: []byte{0, 1, 0xfe}, Headers: []kgo.RecordHeader{{Key: "A"}, {Key: "a", Value: []byte{}}, {Key: "a", Value: []byte{0xff}}}},
			{Key: []byte("tombstone")},
			{Value: []byte("null")},
			{Value: []byte{}},
			{Value: bytes.Repeat([]byte("compressible "), 20_000)},
		}
		for i, r := range records {
			r.Topic, r.Partition, r.Timestamp = "t", 1, time.UnixMilli(1_700_000_000_000-int64(i)*1000)
		}
		k.ok(k.dial(k.c.produce, kgo.ProducerBatchCompression(codec)).ProduceSync(k.ctx, records...).FirstErr())
		sent = append(sent, records...)
	}
	for i, got := range k.poll(k.dial(k.c.consume, kgo.ConsumeTopics("t")), len(sent)) {
		want := sent[i]
		if len(got.Headers) == 0 {
			got.Headers = nil
		}
		if got.Offset != int64(i) || want.Offset != int64(i) || !got.Timestamp.Equal(want.Timestamp) ||
			!reflect.DeepEqual([]any{got.Key, got.Value, got.Headers}, []any{want.Key, want.Value, want.Headers}) {
			k.Errorf("record %d: got %.300s, want %.300s", i, fmt.Sprint(*got), fmt.Sprint(*want))
		}
	}
}

func kafkaAndHTTPReadEachOther(k *kafkaCluster) {
	k.c.push(k, `{"items":[{"queue":"q","payload":{"n": 1},"headers":{ "b":"\u00e9", "a":"2" },"kafka":{"key":"forged"}},{"queue":"q","partition":"0","payload":"hidden"}]}`)
	consumer := k.dial(k.c.consume, kgo.ConsumeTopics("q"))
	got := k.poll(consumer, 1)[0]
	if want := []kgo.RecordHeader{{Key: "b", Value: []byte("é")}, {Key: "a", Value: []byte("2")}}; string(got.Value) != `{"n": 1}` || got.Key != nil ||
		!reflect.DeepEqual(got.Headers, want) || time.Since(got.Timestamp).Abs() > time.Hour {
		k.Errorf("a pushed message arrives as %+v", got)
	}

	record := &kgo.Record{Topic: "q", Key: []byte("k"), Value: []byte(`{"n":2}`), Timestamp: time.UnixMilli(5), Headers: []kgo.RecordHeader{{Key: "h", Value: []byte("v")}}}
	k.ok(k.client.ProduceSync(k.ctx, record).FirstErr())
	k.poll(consumer, 1) // a waiting fetch wakes up
	// A group can switch protocols: HTTP continues behind the Kafka commit.
	k.wantCode("commit", k.commit("g", "", -1, "q", 1), nil)
	popped := k.c.call(k, "GET", "/api/v1/pop/queue/q/partition/Default?consumerGroup=g&batch=5&wait=true", nil).body
	if want := `{"n":2},"headers":{"h":"v"},"kafka":{"timestamp":5,"key":"k"}`; !bytes.Contains(popped, []byte(want)) || bytes.Contains(popped, []byte(`"n": 1`)) {
		k.Errorf("the pop lacks %s, or has the committed message: %s", want, popped)
	}
	if r := k.c.call(k, "POST", "/kafka/v1/topics", "null"); r.status != http.StatusNotFound {
		k.Errorf("an HTTP client reaches a Kafka route: %d %s", r.status, r.body)
	}
}

// replayFor lets an HTTP group give up the first message of the topic t, and replays it.
func (k *kafkaCluster) replayFor(group string) {
	k.Helper()
	type message struct{ TransactionID, PartitionID, LeaseID string }
	pop := k.c.call(k, "GET", "/api/v1/pop/queue/t?subscriptionMode=all&batch=1&wait=true&consumerGroup="+group, nil)
	job := decode[struct{ Messages []message }](k, pop.body).Messages[0]
	k.c.call(k, "POST", "/api/v1/ack", m{
		"transactionId": job.TransactionID, "partitionId": job.PartitionID, "leaseId": job.LeaseID, "consumerGroup": group, "status": "dlq",
	})
	r := k.c.call(k, "POST", "/api/v1/messages/"+job.PartitionID+"/"+job.TransactionID+"/retry", nil)
	if r.status != http.StatusOK {
		k.Fatalf("replay: %d %s", r.status, r.body)
	}
}

func kafkaConsumersSkipReplaysForOtherGroups(k *kafkaCluster) {
	k.create("t", 1)
	k.fill("t", 0, 1)
	k.replayFor("shipping")
	k.fill("t", 0, 1)
	if got := k.poll(k.dial(k.c.consume, kgo.ConsumeTopics("t")), 2); got[1].Offset != 2 {
		k.Errorf("the second record has the offset %d, want 2", got[1].Offset)
	}
	switched := k.dial(k.c.consume, kgo.ConsumerGroup("shipping"), kgo.ConsumeTopics("t"))
	if got := k.poll(switched, 1); got[0].Offset != 1 {
		k.Errorf("the group that has switched to Kafka continues at %d, and misses its replay", got[0].Offset)
	}
}

func kafkaRetriesAreStoredOnce(k *kafkaCluster) {
	k.create("t", 2)
	for _, step := range []struct {
		batch  []byte
		offset int64
		err    error
	}{
		{rawBatch(7, 0, 3, "a"), 0, nil},
		{rawBatch(8, 0, 1, "b"), 3, nil},
		{rawBatch(7, 0, 3, "a"), 0, nil},
		{rawBatch(7, 2, 2, "a"), -1, kerr.DuplicateSequenceNumber},
		{rawBatch(7, 1<<31-1, 1, "c"), 5, nil},
		{rawBatch(-1, -1, 1, "d"), 6, nil},
		{rawBatch(-1, -1, 1, "d"), 7, nil},
	} {
		got, _ := k.produceRaw("t", time.Minute, step.batch)
		if k.wantCode("produce", got[0].ErrorCode, step.err); got[0].BaseOffset != step.offset {
			k.Errorf("stored at %d, want %d", got[0].BaseOffset, step.offset)
		}
	}
	got, _ := k.produceRaw("t", time.Minute, rawBatch(9, 0, 1, "a"), rawBatch(9, 0, 1, "a"), rawBatch(9, 0, 1, "a"))
	k.wantCode("an existing partition", got[1].ErrorCode, nil)
	k.wantCode("a partition beyond the count", got[2].ErrorCode, kerr.UnknownTopicOrPartition)

	k.c.call(k, "POST", "/api/v1/configure", m{"queue": "forgetful", "options": m{"dedupWindowSeconds": 10}})
	got, _ = k.produceRaw("forgetful", time.Minute, rawBatch(7, 0, 1, "a"))
	k.wantCode("a short deduplication window", got[0].ErrorCode, kerr.PolicyViolation)
}

func kafkaOffsets(k *kafkaCluster) {
	k.create("t", 1)
	k.fill("t", 0, 3)
	between := time.Now().UnixMilli() + 1
	testkit.Eventually(k, time.Minute, "the next millisecond", func() bool { return time.Now().UnixMilli() > between })
	k.fill("t", 0, 2)
	for timestamp, want := range map[int64]int64{-2: 0, -1: 5, 0: 0, between: 3, 1 << 62: -1} {
		got := kafkaRequest[*kmsg.ListOffsetsResponse](k, k.client, &kmsg.ListOffsetsRequest{Topics: []kmsg.ListOffsetsRequestTopic{
			{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: timestamp}, {Partition: 1, Timestamp: timestamp}}},
		}}).Topics[0].Partitions
		if k.wantCode("an unknown partition", got[1].ErrorCode, kerr.UnknownTopicOrPartition); got[0].Offset != want || got[0].ErrorCode != 0 {
			k.Errorf("timestamp %d gives %+v, want offset %d", timestamp, got[0], want)
		}
	}

	k.wantCode("commit", k.commit("g", "", -1, "t", 4), nil)
	k.wantCode("rewind", k.commit("g", "", -1, "t", 2), nil)
	k.wantCode("commit beyond the end", k.commit("g", "", -1, "t", 6), kerr.OffsetOutOfRange)
	k.wantCode("commit to the group of queue mode", k.commit("__QUEUE_MODE__", "", -1, "t", 1), kerr.InvalidGroupID)
	got := kafkaCall[*kmsg.OffsetFetchResponse](k.connect(k.c.full), &kmsg.OffsetFetchRequest{
		Version: 7, Group: "g", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0, 1}}},
	}).Topics[0].Partitions
	if got[0].Offset != 2 || *got[0].Metadata != "note" || got[1].Offset != -1 {
		k.Errorf("committed %+v", got)
	}
	if listed := k.c.call(k, "GET", "/api/v1/consumer-groups", nil).body; !bytes.Contains(listed, []byte(`"totalLag":3`)) {
		k.Errorf("the group's lag is not 3: %s", listed)
	}
	if first := k.poll(k.dial(k.c.consume, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t")), 1)[0]; first.Offset != 2 {
		k.Errorf("the group resumes at %d", first.Offset)
	}
	for _, negative := range []int64{-1, -2, math.MinInt64} {
		k.wantCode("commit", k.commit("reset", "", -1, "t", 4), nil)
		if k.wantCode("reset by a former member", k.commit("reset", "gone", 1, "t", negative), kerr.UnknownMemberID); k.committed("reset") != 4 {
			k.Error("a former member has removed the offset")
		}
		for range 2 {
			k.wantCode("reset", k.commit("reset", "", -1, "t", negative), nil)
			if left := kafkaCall[*kmsg.OffsetFetchResponse](k.connect(k.c.full), &kmsg.OffsetFetchRequest{Version: 7, Group: "reset"}); len(left.Topics) > 0 {
				k.Errorf("after a commit of %d, the group has the offsets %+v", negative, left.Topics)
			}
		}
	}
	if listed := k.c.call(k, "GET", "/api/v1/consumer-groups", nil).body; !bytes.Contains(listed, []byte(`"totalLag":5`)) {
		k.Errorf("the group without an offset does not hold all 5 records: %s", listed)
	}
	outOfRange := k.dial(k.c.consume, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"t": {0: kgo.NoResetOffset().At(9)}}), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
	k.wantErr("fetch beyond the end", outOfRange.PollFetches(k.ctx).Err(), kerr.OffsetOutOfRange)
}

func kafkaTopicAdministration(k *kafkaCluster) {
	k.wantCode("create", k.tryCreate(k.client, "t", 2, "retention.ms", "90500", "cleanup.policy", "delete"), nil)
	k.wantCode("create again", k.tryCreate(k.client, "t", 2), kerr.TopicAlreadyExists)
	k.wantCode("a limit on the size", k.tryCreate(k.client, "c", 1, "retention.bytes", "1000"), kerr.InvalidConfig)
	k.wantCode("too many partitions", k.tryCreate(k.client, "c", 1025), kerr.InvalidPartitions)
	validated := kafkaRequest[*kmsg.CreateTopicsResponse](k, k.client, &kmsg.CreateTopicsRequest{
		ValidateOnly: true, Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "dry", NumPartitions: -1}},
	})
	k.wantCode("validate", validated.Topics[0].ErrorCode, nil)
	for _, want := range []error{nil, kerr.InvalidPartitions} {
		req := &kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "t", Count: 3}}}
		k.wantCode("widen", kafkaRequest[*kmsg.CreatePartitionsResponse](k, k.client, req).Topics[0].ErrorCode, want)
	}
	wantRetention := func(want string) {
		k.Helper()
		if got := k.setting("t", "retention.ms"); got != want {
			k.Errorf("retention.ms is %s, want %s", got, want)
		}
	}
	wantRetention("91000")
	altered := kafkaRequest[*kmsg.IncrementalAlterConfigsResponse](k, k.client, &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t", Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: new("-1")}},
	}}})
	k.wantCode("alter", altered.Resources[0].ErrorCode, nil)
	wantRetention("-1")
	k.c.call(k, "POST", "/api/v1/configure", m{"queue": "t"}) // keeps the partition count
	k.ok(k.dial(k.c.produce, kgo.AllowAutoTopicCreation()).ProduceSync(k.ctx, &kgo.Record{Topic: "auto"}).FirstErr())

	var listed []string
	for _, t := range kafkaRequest[*kmsg.MetadataResponse](k, k.client, &kmsg.MetadataRequest{}).Topics {
		listed = append(listed, fmt.Sprint(*t.Topic, len(t.Partitions)))
	}
	if got := strings.Join(listed, " "); got != "auto1 t3" {
		k.Errorf("topics and partitions: %s", got)
	}

	k.fill("t", 0, 1)
	k.wantCode("commit", k.commit("g", "", -1, "t", 1), nil)
	k.wantCode("commit", k.commit("g", "", -1, "auto", 1), nil)
	deleted := kafkaRequest[*kmsg.OffsetDeleteResponse](k, k.client, &kmsg.OffsetDeleteRequest{
		Group: "g", Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: "auto", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}},
	})
	if k.wantCode("delete offsets", deleted.Topics[0].Partitions[0].ErrorCode, nil); k.committed("g") != 1 || k.describe("g").State != "Empty" {
		k.Errorf("after the deletion of one of two offsets: %d, %+v", k.committed("g"), k.describe("g"))
	}
	for _, want := range []error{nil, kerr.GroupIDNotFound} {
		k.wantCode("delete the group", kafkaRequest[*kmsg.DeleteGroupsResponse](k, k.client, &kmsg.DeleteGroupsRequest{Groups: []string{"g"}}).Groups[0].ErrorCode, want)
	}
	for _, want := range []error{nil, kerr.UnknownTopicOrPartition} {
		k.wantCode("delete the topic", kafkaCall[*kmsg.DeleteTopicsResponse](k.connect(k.c.full), &kmsg.DeleteTopicsRequest{TopicNames: []string{"t"}}).Topics[0].ErrorCode, want)
	}
	got, _ := k.produceRaw("t", time.Minute, rawBatch(-1, -1, 1, "a"))
	k.wantCode("produce to a deleted topic", got[0].ErrorCode, kerr.UnknownTopicOrPartition)

	testkit.Eventually(k, time.Minute, "the audit log", func() bool {
		var entries string
		k.ok(k.c.db.QueryRow(k.ctx, `SELECT coalesce(string_agg(DISTINCT action || ':' || target, ' '), '') FROM queengate.data_operations
			WHERE cluster_id = $1::uuid`, k.c.id).Scan(&entries))
		return entries == "group_deleted:g group_offsets_deleted:g queue_configured:t queue_deleted:t"
	})
}
