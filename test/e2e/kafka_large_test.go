//go:build system

package e2e

import (
	"bytes"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/testkit"
)

// The batch is paid for in parts, and each limit would let one part pass.
func kafkaRefusedBatchesStoreNoPart(k *kafkaCluster) {
	k.create("t", 1)
	for limit, want := range map[string]error{
		`"max_payload_bytes":2000`:   kerr.MessageTooLarge,
		`"max_body_bytes":20000`:     kerr.MessageTooLarge,
		`"monthly_msgs_quota":1400`:  kerr.PolicyViolation,
		`"max_retained_bytes":20000`: kerr.PolicyViolation,
	} {
		k.c.override(k.T, `{"max_msgs_per_sec":20,"msgs_burst":100,`+limit+`}`)
		k.c.settle(k.T)
		producer, results := k.dial(k.c.produce, kgo.ManualFlushing()), make(chan error, 1401)
		// Records that are buffered before the topic is known could be flushed in several batches.
		producer.Produce(k.ctx, &kgo.Record{Topic: "t", Partition: 1}, func(_ *kgo.Record, err error) { results <- err })
		if <-results == nil {
			k.Fatal("a record for a missing partition was stored")
		}
		for i := range cap(results) {
			r := &kgo.Record{Topic: "t", Value: []byte("1")}
			if i == 200 {
				r.Value = bytes.Repeat(r.Value, 3000)
			}
			producer.Produce(k.ctx, r, func(_ *kgo.Record, err error) { results <- err })
		}
		k.ok(producer.Flush(k.ctx))
		k.wantErr(limit, <-results, want)
		if n := k.offsetAt("t", -1); n != 0 {
			k.Fatalf("%s: %d records are stored", limit, n)
		}
	}
}

// The plan admits at most 650 records at once, and needs over an hour for the batch.
func kafkaLargeBatchesAreStoredWhole(k *kafkaCluster) {
	k.create("t", 1)
	k.c.override(k.T, `{"max_msgs_per_sec":10,"msgs_burst":100}`)
	k.c.settle(k.T)
	const size = 40_000
	c := k.connect(k.c.produce)
	produce := func(timeoutMillis, sequence int32, n int) kmsg.ProduceResponseTopicPartition {
		return kafkaCall[*kmsg.ProduceResponse](c, produceRequest(-1, timeoutMillis, rawBatch(7, sequence, n, "1"))).Topics[0].Partitions[0]
	}
	k.wantCode("a batch that needs more time", produce(1, 0, size).ErrorCode, kerr.NotEnoughReplicas)
	k.wantCode("the batch behind it", produce(1, size, 1).ErrorCode, kerr.NotEnoughReplicas)
	if n := k.offsetAt("t", -1); n != 0 {
		k.Errorf("%d records of refused batches are stored", n)
	}

	// The batch is still too large for one admission. The quota has room only if the payments have not counted.
	k.c.override(k.T, `{"max_msgs_per_sec":660,"msgs_burst":100,"monthly_msgs_quota":40000}`)
	k.c.settle(k.T)
	if got := produce(30_000, 0, size); got.ErrorCode != 0 || got.BaseOffset != 0 || k.offsetAt("t", -1) != size {
		k.Fatalf("the retry: %+v", got)
	}
	k.awaitUsage(size, 0)
}

func kafkaLargeUnackedBatchesAreStored(k *kafkaCluster) {
	k.create("t", 1)
	k.c.override(k.T, `{"max_msgs_per_sec":10,"msgs_burst":100}`)
	k.c.settle(k.T)
	c := k.connect(k.c.produce)
	c.send(produceRequest(0, 1, rawBatch(-1, -1, 710, "1")))
	k.ok(c.Close())
	testkit.Eventually(k, time.Minute, "all records", func() bool { return k.offsetAt("t", -1) == 710 })
}
